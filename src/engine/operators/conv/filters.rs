//! Filters that never change, packed when a model is loaded.

use std::sync::OnceLock;

use aligned_vec::AVec;
use pulp::{Arch, Simd, WithSimd};

use super::{
    super::{
        super::{Data, Tensor},
        panel::{MAX_LANES, aligned},
    },
    Shapes,
    frame::RANK,
    sweep::{Convolve, Layout},
};

/// Filters of a group from which on it pays to pack them: fewer leave too much of a register empty.
const LEAST: usize = 4;

/// Registers that a block of filters takes at each place.
pub(super) const WIDE: usize = 2;

/// Whether filters `[groups * n, channels, ..]` can be packed, and are worth it.
pub(crate) fn packs(filters: &Tensor, groups: usize) -> bool {
    let (&[count, _, ref kernel @ ..], Data::F32(data)) = (filters.shape.as_slice(), &filters.data) else {
        return false;
    };
    let of_group = count.checked_div(groups).filter(|of_group| of_group * groups == count);
    (1..=RANK).contains(&kernel.len()) && !data.is_empty() && of_group.is_some_and(|count| count >= LEAST)
}

/// Bytes that filters take at most once they are packed.
pub(in crate::operators) fn packed_bytes(filters: &Tensor, groups: usize) -> usize {
    let of_group = (filters.shape[0] / groups).max(1);
    let size = filters.data.len() / of_group;
    size.saturating_mul(of_group.next_multiple_of(MAX_LANES) * size_of::<f32>())
}

/// Filters and what becomes of their sums.
pub(in crate::operators) struct Filters {
    arch: Arch,
    /// Those of each group in turn.
    pub(super) blocks: Vec<Block>,
    /// Whether what is negative becomes zero.
    pub(super) relu: bool,
    /// The shape of the windows, side by side, of which the largest result alone is given; empty without such a pool.
    pub(super) pool: Vec<usize>,
    /// That of the first input: most models are given images of one size.
    layout: OnceLock<Layout>,
}

/// Filters of one group that share the registers of a place.
pub(super) struct Block {
    /// The first one's number in its group.
    pub(super) first: usize,
    pub(super) count: usize,
    /// Filled up with zeros.
    pub(super) bias: Vec<f32>,
    /// For each element of the window that of every filter, filled up with zeros.
    pub(super) weights: AVec<f32>,
}

impl Filters {
    /// Packs row-major filters that [`packs`] is true of, with a bias for each.
    pub(in crate::operators) fn new(weights: &[f32], bias: &[f32], groups: usize) -> Filters {
        let arch = Arch::new();
        let lanes = lanes(arch);
        let of_groups =
            weights.chunks_exact(weights.len() / groups).zip(bias.chunks_exact(bias.len() / groups));
        let blocks = of_groups.flat_map(|(weights, bias)| blocks(weights, bias, lanes, WIDE)).collect();
        Filters { arch, blocks, relu: false, pool: Vec::new(), layout: OnceLock::new() }
    }

    /// Slides them over an input.
    pub(in crate::operators) fn convolve(&self, shapes: &Shapes, input: &[f32]) -> Vec<f32> {
        let kept = self.layout.get_or_init(|| Layout::new(shapes, &self.pool));
        let made;
        let layout = if kept.axes == shapes.axes {
            kept
        } else {
            made = Layout::new(shapes, &self.pool);
            &made
        };
        self.arch.dispatch(Convolve { filters: self, shapes, layout, input })
    }
}

impl Block {
    fn new(first: usize, weights: &[f32], bias: &[f32], lanes: usize) -> Block {
        let (count, size) = (bias.len(), weights.len() / bias.len());
        let width = count.next_multiple_of(lanes);
        let mut packed = vec![0.0; size * width];
        for (number, weights) in weights.chunks_exact(size).enumerate() {
            let places = packed.iter_mut().skip(number).step_by(width);
            places.zip(weights).for_each(|(packed, weight)| *packed = *weight);
        }
        let mut bias = bias.to_vec();
        bias.resize(width, 0.0);
        Block { first, count, bias, weights: aligned(&packed) }
    }
}

/// Packs row-major filters of one group, in blocks of at most `wide` registers.
pub(super) fn blocks(weights: &[f32], bias: &[f32], lanes: usize, wide: usize) -> Vec<Block> {
    let (width, size) = (wide * lanes, weights.len() / bias.len());
    let blocks = weights.chunks(width * size).zip(bias.chunks(width)).enumerate();
    blocks.map(|(number, (weights, bias))| Block::new(number * width, weights, bias, lanes)).collect()
}

/// How many floats a register holds.
pub(super) fn lanes(arch: Arch) -> usize {
    arch.dispatch(Lanes)
}

struct Lanes;

impl WithSimd for Lanes {
    type Output = usize;

    fn with_simd<S: Simd>(self, _: S) -> usize {
        S::F32_LANES
    }
}
