//! The SIMD kernel for Conv with packed filters.
//!
//! The accumulators of a block of filters at several positions stay in registers while the weights stream by,
//! and there is no im2col copy: Georganas et al., "Anatomy of high-performance deep learning convolutions on
//! SIMD architectures" (SC 2018). It uses the widest vectors that the CPU supports.
//!
//! The input is first copied into a *frame*, a padded layout in which each kernel element is at a constant
//! offset (a *tap*) from the window's position. The loops then run over *blocks* of filters, one filter per
//! lane; over *strips* of neighbouring output rows; over *passes* of a few input channels; and over *tiles*,
//! the positions whose sums fit into the registers.

use aligned_vec::avec;
use pulp::{Simd, WithSimd, bytemuck};

use super::{
    super::sliding::{Axes, volume},
    Shapes,
    filters::{Block, Filters, WIDE},
    frame::Frame,
    positions::{Positions, Strip},
};
use crate::{prefetch::Prefetch, transpose::transpose};

/// Accumulator vectors: enough to hide the latency of multiply-add, while leaving registers for weights and
/// input.
const SUMS: usize = 12;
/// The positions of a wide block's tile on a CPU with 32 registers, which loads each weight less often.
const MANY: usize = 14;
/// Kernel elements applied to a whole strip in one pass, so that their weights stay in L1 cache.
const PASS: usize = 144;
/// Outputs that are written together.
const RUN: usize = 16;

/// Precomputed offsets for inputs of one size.
pub(super) struct Layout {
    pub(super) axes: Axes,
    frame: Frame,
    positions: Positions,
    /// The offsets of the kernel elements of one pass, which covers as many channels as fit.
    taps: Vec<usize>,
    /// The distance from the channels of one pass to those of the next.
    pass: usize,
}

impl Layout {
    /// Computes the layout for outputs that are max-pooled with the kernel shape `pool`.
    pub(super) fn new(shapes: &Shapes, pool: &[usize]) -> Layout {
        let frame = Frame::new(&shapes.axes);
        let positions = Positions::new(&frame, pool);
        let channels = (PASS / frame.taps.len()).clamp(1, shapes.channels);
        let of_channel = |channel| frame.taps.iter().map(move |tap| channel * frame.channel + tap);
        let taps = (0..channels).flat_map(of_channel).collect();
        let pass = channels * frame.channel;
        Layout { axes: shapes.axes.clone(), frame, positions, taps, pass }
    }
}

/// The arguments of one call, for SIMD dispatch.
pub(super) struct Convolve<'a> {
    pub(super) filters: &'a Filters,
    pub(super) shapes: &'a Shapes,
    pub(super) layout: &'a Layout,
    pub(super) input: &'a [f32],
}

impl WithSimd for Convolve<'_> {
    type Output = Vec<f32>;

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) -> Vec<f32> {
        let Shapes { batch, groups, channels, filters, ref axes } = *self.shapes;
        let Layout { frame, positions, .. } = self.layout;
        let size = volume(axes, |axis| axis.size);
        let count = positions.count();

        // Positions are accumulated in whole tiles, so some lie past the last output.
        let longest = positions.longest() + SUMS.max(MANY);
        let mut sums = avec![0.0; WIDE * S::F32_LANES * longest];
        let mut framed = vec![0.0; frame.extent(channels, positions.rows.last().unwrap_or(&0) + longest)];
        let mut output = vec![0.0; batch * groups * filters * count];

        let blocks = self.filters.blocks.len() / groups;
        let inputs = self.input.chunks_exact(channels * size);
        for (number, (input, output)) in inputs.zip(output.chunks_exact_mut(filters * count)).enumerate() {
            for (channel, framed) in input.chunks_exact(size).zip(framed.chunks_exact_mut(frame.channel)) {
                frame.fill(channel, framed);
            }

            for block in &self.filters.blocks[number % groups * blocks..][..blocks] {
                let output = &mut output[block.first * count..][..block.count * count];
                for strip in &positions.strips {
                    let input = &framed[strip.start..];
                    // The bias is padded to whole vectors, so its length tells whether the block is one
                    // vector wide.
                    if block.bias.len() == S::F32_LANES {
                        self.strip::<S, 1, SUMS>(simd, block, strip, input, &mut sums, output);
                    } else if S::REGISTER_COUNT >= 32 {
                        self.strip::<S, WIDE, MANY>(simd, block, strip, input, &mut sums, output);
                    } else {
                        self.strip::<S, WIDE, { SUMS / WIDE }>(simd, block, strip, input, &mut sums, output);
                    }
                }
            }
        }
        output
    }
}

impl Convolve<'_> {
    /// Computes one strip, `R` vectors of filters and `P` positions at a time.
    #[inline(always)]
    fn strip<S: Simd, const R: usize, const P: usize>(
        &self,
        simd: S,
        block: &Block,
        strip: &Strip,
        input: &[f32],
        sums: &mut [f32],
        output: &mut [f32],
    ) {
        let (weights, _) = S::as_simd_f32s(&block.weights).0.as_chunks::<R>();
        let (bias, _) = S::as_simd_f32s(&block.bias).0.as_chunks::<R>();
        let (sums, _) = S::as_mut_simd_f32s(sums).0.as_chunks_mut::<R>();
        let (tiles, _) = sums.as_chunks_mut::<P>();
        let Layout { taps, pass, positions, .. } = self.layout;
        let count = strip.length.div_ceil(P);

        for (number, own) in weights.chunks(taps.len()).enumerate() {
            // The weights of the next pass are prefetched during this one, a share with each tile.
            let next = weights[number * taps.len() + own.len()..].get(..own.len()).unwrap_or_default();
            for (tile, held) in tiles.iter_mut().take(count).enumerate() {
                let prefetch = Prefetch::share(next, tile, count);
                let mut sums = if number == 0 { [bias[0]; P] } else { *held };
                let input = &input[number * pass + tile * P..];
                for (index, (&tap, weights)) in taps.iter().zip(own).enumerate() {
                    prefetch.step(index);
                    for (sums, &input) in sums.iter_mut().zip(&input[tap..][..P]) {
                        let input = simd.splat_f32s(input);
                        for (sum, &weight) in sums.iter_mut().zip(weights) {
                            *sum = simd.mul_add_e_f32s(input, weight, *sum);
                        }
                    }
                }
                *held = sums;
            }
        }

        for row in strip.rows.clone() {
            self.row::<S, R>(simd, &sums[positions.rows[row] - strip.start..], row, output);
        }
    }

    /// Applies MaxPool and Relu to one row of sums, and writes it to each filter's output plane.
    #[inline(always)]
    fn row<S: Simd, const R: usize>(&self, simd: S, sums: &[[S::f32s; R]], row: usize, output: &mut [f32]) {
        let Positions { width, step, ref others, .. } = self.layout.positions;
        let mut run = [[simd.splat_f32s(0.0); R]; RUN];
        for first in (0..width).step_by(RUN) {
            let count = RUN.min(width - first);
            for (position, result) in run[..count].iter_mut().enumerate() {
                let sums = &sums[(first + position) * step..];
                let most = others.iter().fold(sums[0], |most, &other| {
                    let other = sums[other];
                    std::array::from_fn(|at| larger(simd, most[at], other[at]))
                });
                *result = if self.filters.relu { most.map(|most| positive(simd, most)) } else { most };
            }

            // The run holds all filters of a position together, but the output has a plane per filter.
            let values: &[f32] = bytemuck::cast_slice(run[..count].as_flattened());
            let size = [count, output.len() / self.layout.positions.count()];
            let position = |position: usize| &values[position * R * S::F32_LANES..];
            transpose(position, size, &mut output[row * width + first..], self.layout.positions.count());
        }
    }
}

/// The lane-wise maximum; NaN if either operand is NaN.
#[inline(always)]
pub(super) fn larger<S: Simd>(simd: S, one: S::f32s, other: S::f32s) -> S::f32s {
    let larger = simd.select_f32s(simd.less_than_or_equal_f32s(other, one), one, other);
    simd.select_f32s(simd.equal_f32s(one, one), larger, one)
}

/// Lane-wise Relu that propagates NaN.
#[inline(always)]
pub(super) fn positive<S: Simd>(simd: S, value: S::f32s) -> S::f32s {
    let zero = simd.splat_f32s(0.0);
    simd.select_f32s(simd.less_than_f32s(value, zero), zero, value)
}
