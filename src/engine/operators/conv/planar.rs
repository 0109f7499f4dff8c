//! The kernel for depthwise and narrow-group Conv, and for `f64`.
//!
//! It computes one output plane at a time and vectorises over window positions, so it needs no packed weights
//! and uses all lanes even if a group has a single filter.
//!
//! The input is first copied into a [`Frame`], a padded layout in which consecutive window positions are
//! adjacent. A *tap* is the offset of a kernel element from the start of its window, and `frame.channel` is
//! the distance between channels. The sums are then computed for one *strip*, a few neighbouring output rows,
//! at a time, so that they stay in the L1 cache until they are copied out.

use super::{
    super::{float::Float, sliding::volume},
    Shapes,
    frame::Frame,
    positions::Positions,
};
use crate::simd::vectorized;

/// Window positions whose sums stay in registers.
const TILE: usize = 32;

/// Convolves `input`, which must not be empty, with row-major `filters`. `frame` is the layout for `shapes`.
pub(super) fn convolve<T: Float>(
    shapes: &Shapes,
    frame: &Frame,
    input: &[T],
    filters: &[T],
    bias: Option<&[T]>,
) -> Vec<T> {
    // The pooling window is empty, as this kernel fuses no MaxPool. `positions.rows` has the first position
    // of each output row.
    let positions = Positions::new(frame, &[]);
    let size = volume(&shapes.axes, |axis| axis.size);
    let filter_len = shapes.channels * frame.taps.len();

    // The buffers must hold the longest strip. Positions are accumulated in whole tiles, so some lie past the
    // last output.
    let longest = positions.longest().next_multiple_of(TILE);
    let mut sums = vec![T::zero(); longest];
    let extent = frame.extent(shapes.channels, positions.rows.last().unwrap_or(&0) + longest);
    let mut framed = vec![T::zero(); extent];
    let mut output = Vec::with_capacity(shapes.batch * shapes.groups * shapes.filters * positions.count());

    for (input, group) in input.chunks_exact(shapes.channels * size).zip((0..shapes.groups).cycle()) {
        for (channel, framed) in input.chunks_exact(size).zip(framed.chunks_exact_mut(frame.channel)) {
            frame.fill(channel, framed);
        }

        for filter in group * shapes.filters..(group + 1) * shapes.filters {
            let weights = &filters[filter * filter_len..][..filter_len];
            let bias = bias.map_or(T::zero(), |bias| bias[filter]);
            for strip in &positions.strips {
                let sums = &mut sums[..strip.length.next_multiple_of(TILE)];
                vectorized!(accumulate(frame, &framed[strip.start..], weights, bias, sums));
                for start in &positions.rows[strip.rows.clone()] {
                    output.extend_from_slice(&sums[start - strip.start..][..positions.width]);
                }
            }
        }
    }

    output
}

/// Applies one filter at consecutive window positions, which fill whole tiles.
#[inline(always)]
fn accumulate<T: Float>(frame: &Frame, input: &[T], weights: &[T], bias: T, sums: &mut [T]) {
    for (tile, out) in sums.as_chunks_mut::<TILE>().0.iter_mut().enumerate() {
        let mut sums = [bias; TILE];
        for (channel, weights) in weights.chunks(frame.taps.len()).enumerate() {
            let input = &input[channel * frame.channel + tile * TILE..];
            for (&tap, &weight) in frame.taps.iter().zip(weights) {
                for (sum, &value) in sums.iter_mut().zip(&input[tap..][..TILE]) {
                    *sum = *sum + value * weight;
                }
            }
        }
        *out = sums;
    }
}
