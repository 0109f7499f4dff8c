//! The weights of a compiled forest's leaves, and how they are added to a row's sums.
//!
//! A leaf has weights for one or more *targets*, the outputs of the forest, but its node has space for only
//! one float, the *payload*. If each tree serves a single target, the payload is the weight itself. Otherwise
//! it is an index into a dense or a sparse table. Sums are kept for one row, or for a *tile* of [`TILE`]
//! rows.

use std::collections::HashMap;

use super::{
    TILE,
    batch::Strides,
    ensemble::{Aggregate, Ensemble, Node, Tree, Weight},
    fold::Fold,
    lower,
    scalar::Scalar,
};
use crate::simd::vectorized;

/// The number of weights that are added as one SIMD vector.
const CHUNK: usize = 4;
/// With more targets, leaf weights are stored sparsely.
const MAX_DENSE_TARGETS: usize = 32;

/// The storage of leaf weights, which determines the meaning of a leaf cell's payload.
#[derive(Clone, Debug)]
pub(super) enum Leaves {
    /// The payload is the weight itself. `targets` has the one target of each tree.
    Scalar { targets: Vec<u32> },
    /// The payload is the index of the first of `chunks` chunks in `table`, which hold a weight for every
    /// target. Equal leaves share them.
    Dense { table: Vec<[f64; CHUNK]>, chunks: usize },
    /// The payload is an index into `ranges`, which has the start and end of each leaf's entries in
    /// `weights`.
    Sparse { ranges: Vec<(u32, u32)>, weights: Vec<Weight> },
}

/// Collects the leaves of one tree after the other.
pub(super) struct LeavesBuilder<'e> {
    leaves: Leaves,
    /// The weights of the current tree.
    current: &'e [Weight],
    /// The identity element of the aggregate function.
    neutral: f64,
    /// The start of each row of the dense table, keyed by the row's bits.
    starts: HashMap<Vec<u64>, usize>,
}

impl<'e> LeavesBuilder<'e> {
    /// `trees` are the ensemble's trees in summation order.
    pub(super) fn new<X: Scalar>(ensemble: &'e Ensemble, trees: impl Iterator<Item = &'e Tree>) -> Self {
        let leaves = match trees.map(lone_target::<X>).collect() {
            Some(targets) => Leaves::Scalar { targets },
            None if is_dense(ensemble) => {
                Leaves::Dense { table: Vec::new(), chunks: ensemble.targets.div_ceil(CHUNK) }
            }
            None => Leaves::Sparse { ranges: Vec::new(), weights: Vec::new() },
        };
        // `f64::min` and `f64::max` ignore NaN, and adding -0.0 changes no number, not even the sign of a
        // zero.
        let neutral =
            if matches!(ensemble.aggregate, Aggregate::Min | Aggregate::Max) { f64::NAN } else { -0.0 };
        LeavesBuilder { leaves, current: &[], neutral, starts: HashMap::new() }
    }

    /// Starts the next tree, whose weights the following calls of `keep` refer to.
    pub(super) fn begin(&mut self, tree: &'e Tree) {
        self.current = &tree.weights;
        if let Leaves::Sparse { weights, .. } = &mut self.leaves {
            weights.extend_from_slice(self.current);
        }
    }

    /// The payload for the leaf with these weights; `None` if `X` cannot represent it.
    pub(super) fn keep<X: Scalar>(&mut self, first: u32, count: u32) -> Option<X> {
        let own = &self.current[first as usize..][..count as usize];
        X::exact(match &mut self.leaves {
            Leaves::Scalar { .. } => own[0].value,
            Leaves::Dense { table, chunks } => {
                let mut row = vec![self.neutral.to_bits(); *chunks * CHUNK];
                for weight in own {
                    row[weight.target as usize] = weight.value.to_bits();
                }
                *self.starts.entry(row).or_insert_with_key(|row| {
                    table.extend(row.as_chunks().0.iter().map(|chunk| chunk.map(f64::from_bits)));
                    table.len() - *chunks
                }) as f64
            }
            Leaves::Sparse { ranges, weights } => {
                let start = u32::try_from(weights.len()).ok()? - self.current.len() as u32 + first;
                ranges.push((start, start + count));
                (ranges.len() - 1) as f64
            }
        })
    }

    pub(super) fn finish(mut self) -> Leaves {
        match &mut self.leaves {
            Leaves::Scalar { .. } => {}
            Leaves::Dense { table, .. } => table.shrink_to_fit(),
            Leaves::Sparse { ranges, weights } => {
                ranges.shrink_to_fit();
                weights.shrink_to_fit();
            }
        }
        self.leaves
    }
}

/// The weights of each leaf; `None` for a leaf whose range is out of bounds.
fn leaves_of(tree: &Tree) -> impl Iterator<Item = Option<&[Weight]>> {
    tree.nodes.iter().filter_map(|node| match *node {
        Node::Leaf { first, count } => Some(lower::weights(tree, first, count)),
        Node::Split { .. } | Node::Member { .. } => None,
    })
}

/// The tree's only target, if every leaf has exactly one weight, for that target and exact in `X`.
fn lone_target<X: Scalar>(tree: &Tree) -> Option<u32> {
    let target = leaves_of(tree).next()??.first()?.target;
    let is_lone = |leaf: Option<&[Weight]>| match leaf {
        Some([weight]) => weight.target == target && X::exact(weight.value).is_some(),
        _ => false,
    };
    leaves_of(tree).all(is_lone).then_some(target)
}

/// Whether a table would be at least a quarter full, and no leaf names a target twice.
fn is_dense(ensemble: &Ensemble) -> bool {
    let leaves = || ensemble.trees.iter().flat_map(leaves_of);
    let weights: usize = ensemble.trees.iter().map(|tree| tree.weights.len()).sum();
    ensemble.targets <= MAX_DENSE_TARGETS
// The second bound keeps every index into the table exact as an `f32` payload.
        && leaves().count() * ensemble.targets.div_ceil(CHUNK) <= weights.min(1 << f32::MANTISSA_DIGITS)
        && leaves().flatten().all(|leaf| leaf.is_sorted_by(|a, b| a.target < b.target))
}

impl Leaves {
    /// The number of accumulators per row, including padding.
    pub(super) fn width(&self, targets: usize) -> usize {
        if let Leaves::Dense { chunks, .. } = self { chunks * CHUNK } else { targets }
    }

    /// The layout of a tile's accumulators: those that are updated together are adjacent.
    pub(super) fn strides(&self, width: usize) -> Strides {
        if let Leaves::Scalar { .. } = self {
            Strides { row: 1, column: TILE }
        } else {
            Strides { row: width, column: 1 }
        }
    }

    /// Adds a leaf to the sums of one row.
    #[inline(always)]
    pub(super) fn add<X: Scalar, F: Fold<X>>(&self, tree: usize, leaf: X, sums: &mut [F::Sum]) {
        let mut add = |target: u32, weight| sums[target as usize] = F::add(sums[target as usize], weight);
        match self {
            Leaves::Scalar { targets } => add(targets[tree], leaf.into()),
            Leaves::Sparse { ranges, weights } => {
                let (start, end) = ranges[position(leaf)];
                weights[start as usize..end as usize]
                    .iter()
                    .for_each(|weight| add(weight.target, weight.value));
            }
            Leaves::Dense { table, chunks } => {
                add_dense::<X, F>(table, *chunks, &[leaf], sums.as_chunks_mut().0);
            }
        }
    }

    /// Adds the leaves of the first `rows` rows to the sums of a tile.
    pub(super) fn add_tile<X: Scalar, F: Fold<X>>(
        &self,
        tree: usize,
        leaves: &[X; TILE],
        rows: usize,
        sums: &mut [F::Sum],
    ) {
        match self {
            Leaves::Scalar { targets } if rows <= TILE / 4 => {
                let sums = sums[targets[tree] as usize * TILE..].iter_mut();
                sums.zip(&leaves[..rows]).for_each(|(sum, leaf)| *sum = F::add(*sum, (*leaf).into()));
            }
            Leaves::Scalar { targets } => {
                vectorized!(add_each::<X, F, _, _>(
                    &mut sums.as_chunks_mut().0[targets[tree] as usize],
                    *leaves
                ));
            }
            Leaves::Dense { table, chunks } => {
                vectorized!(add_dense::<X, F>(table, *chunks, &leaves[..rows], sums.as_chunks_mut().0))
            }
            Leaves::Sparse { .. } => {
                let width = sums.len() / TILE;
                leaves[..rows]
                    .iter()
                    .zip(sums.chunks_exact_mut(width))
                    .for_each(|(leaf, sums)| self.add::<X, F>(tree, *leaf, sums));
            }
        }
    }

    /// The maximum number of steps needed to add one leaf.
    pub(super) fn steps(&self) -> usize {
        match self {
            Leaves::Scalar { .. } => 1,
            Leaves::Dense { chunks, .. } => *chunks,
            Leaves::Sparse { ranges, .. } => {
                ranges.iter().map(|(from, to)| (to - from) as usize).max().unwrap_or(0)
            }
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Leaves::Scalar { targets } => size_of_val(&targets[..]),
            Leaves::Dense { table, .. } => size_of_val(&table[..]),
            Leaves::Sparse { ranges, weights } => size_of_val(&ranges[..]) + size_of_val(&weights[..]),
        }
    }
}

/// Converts an integer-valued float to an index. The addition moves it to the low bits, which is faster than
/// a saturating cast.
#[inline(always)]
fn position<X: Scalar>(leaf: X) -> usize {
    (leaf.into() + (1_u64 << 52) as f64).to_bits() as u32 as usize
}

#[inline(always)]
fn add_each<X, F: Fold<X>, W: Copy + Into<f64>, const N: usize>(sums: &mut [F::Sum; N], weights: [W; N]) {
    for lane in 0..N {
        sums[lane] = F::add(sums[lane], weights[lane].into());
    }
}

#[inline(always)]
fn add_dense<X: Scalar, F: Fold<X>>(
    table: &[[f64; CHUNK]],
    chunks: usize,
    leaves: &[X],
    sums: &mut [[F::Sum; CHUNK]],
) {
    for chunk in 0..chunks {
        for (row, leaf) in leaves.iter().enumerate() {
            add_each::<X, F, _, _>(&mut sums[row * chunks + chunk], table[position(*leaf) + chunk]);
        }
    }
}
