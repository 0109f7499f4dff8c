//! Conv weights, packed for SIMD. Constant ones are packed when the model is loaded.
//!
//! The kernel in `sweep` computes one filter in each lane of a vector. The filters are therefore split into
//! *blocks* of a few vectors, and each block is transposed, so that the weights of all its filters for one
//! kernel element are adjacent.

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

/// The minimum number of filters per group worth packing: fewer leave too many lanes unused.
pub(super) const LEAST: usize = 4;

/// The width of a block of filters, in vectors.
pub(super) const WIDE: usize = 2;

/// Whether weights of shape `[groups * n, channels, ..]` can be packed, and benefit from it.
pub(crate) fn packs(filters: &Tensor, groups: usize) -> bool {
    let (&[count, _, ref kernel @ ..], Data::F32(data)) = (filters.shape.as_slice(), &filters.data) else {
        return false;
    };
    let of_group = count.checked_div(groups).filter(|of_group| of_group * groups == count);
    (1..=RANK).contains(&kernel.len()) && !data.is_empty() && of_group.is_some_and(|count| count >= LEAST)
}

/// An upper bound on the size of the packed weights, in bytes.
pub(in crate::operators) fn packed_bytes(filters: &Tensor, groups: usize) -> usize {
    let of_group = (filters.shape[0] / groups).max(1);
    let size = filters.data.len() / of_group;
    size.saturating_mul(of_group.next_multiple_of(MAX_LANES) * size_of::<f32>())
}

/// Packed filters, with an optional fused Relu and MaxPool.
pub(in crate::operators) struct Filters {
    arch: Arch,
    /// The blocks of each group, in group order.
    pub(super) blocks: Vec<Block>,
    /// Whether to apply Relu.
    pub(super) relu: bool,
    /// The kernel shape of a fused MaxPool whose strides equal its kernel. Empty without one.
    pub(super) pool: Vec<usize>,
    /// The layout of the first input, cached because most models see only one image size.
    layout: OnceLock<Layout>,
}

/// Filters of one group that are computed together, one per lane.
pub(super) struct Block {
    /// The index of the block's first filter within its group.
    pub(super) first: usize,
    pub(super) count: usize,
    /// One bias per filter, zero-padded to whole vectors.
    pub(super) bias: Vec<f32>,
    /// The weights as `[kernel element, filter]`, with the filters zero-padded to whole vectors.
    pub(super) weights: AVec<f32>,
}

impl Filters {
    /// Packs row-major weights that satisfy [`packs`], with one bias per filter.
    pub(in crate::operators) fn new(weights: &[f32], bias: &[f32], groups: usize) -> Filters {
        let arch = Arch::new();
        let lanes = lanes(arch);
        let of_groups =
            weights.chunks_exact(weights.len() / groups).zip(bias.chunks_exact(bias.len() / groups));
        let blocks = of_groups.flat_map(|(weights, bias)| blocks(weights, bias, lanes, WIDE)).collect();
        Filters { arch, blocks, relu: false, pool: Vec::new(), layout: OnceLock::new() }
    }

    /// Convolves `input` with the filters.
    pub(in crate::operators) fn convolve(&self, shapes: &Shapes, input: &[f32]) -> Vec<f32> {
        let cached = self.layout.get_or_init(|| Layout::new(shapes, &self.pool));
        let fresh;
        let layout = if cached.axes == shapes.axes {
            cached
        } else {
            fresh = Layout::new(shapes, &self.pool);
            &fresh
        };
        self.arch.dispatch(Convolve { filters: self, shapes, layout, input })
    }
}

impl Block {
    fn new(first: usize, weights: &[f32], bias: &[f32], lanes: usize) -> Block {
        let count = bias.len();
        let size = weights.len() / bias.len();
        let width = count.next_multiple_of(lanes);

        let mut packed = vec![0.0; size * width];
        for (number, weights) in weights.chunks_exact(size).enumerate() {
            let positions = packed.iter_mut().skip(number).step_by(width);
            positions.zip(weights).for_each(|(packed, weight)| *packed = *weight);
        }

        let mut bias = bias.to_vec();
        bias.resize(width, 0.0);
        Block { first, count, bias, weights: aligned(&packed) }
    }
}

/// Packs the row-major weights of one group into blocks of at most `wide` vectors.
pub(super) fn blocks(weights: &[f32], bias: &[f32], lanes: usize, wide: usize) -> Vec<Block> {
    let width = wide * lanes;
    let size = weights.len() / bias.len();
    let blocks = weights.chunks(width * size).zip(bias.chunks(width)).enumerate();
    blocks.map(|(number, (weights, bias))| Block::new(number * width, weights, bias, lanes)).collect()
}

/// The number of `f32` lanes in a vector.
pub(super) fn lanes(arch: Arch) -> usize {
    arch.dispatch(Lanes)
}

/// Asks the dispatched instruction set for its number of `f32` lanes.
struct Lanes;

impl WithSimd for Lanes {
    type Output = usize;

    fn with_simd<S: Simd>(self, _: S) -> usize {
        S::F32_LANES
    }
}
