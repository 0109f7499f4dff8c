//! QuickScorer, which finds the leaves that many rows reach in a small decision tree: it evaluates every
//! split on vectors of rows and masks out unreachable leaves. This file builds its tables from the tree's
//! *cells*, the compiled nodes, and [`avx512`] runs them.
//!
//! Leaves are numbered from left to right. A row that goes right at a split cannot reach the leaves of the
//! left subtree, and its exit leaf is the first that no split masks out (Lucchese et al., "QuickScorer",
//! SIGIR 2015, and "Exploiting CPU SIMD Extensions to Speed-up Document Scoring with Tree Ensembles", SIGIR
//! 2016). The cost grows with the number of leaves, whereas a descent's grows with the depth: it pays off
//! with 512-bit vectors and at most [`LEAVES`] leaves.
//!
//! In batches of 64 rows, boosted models of 100 to 200 trees run 1.4 to 2.1 times as fast with it as with the
//! binned kernel that would replace it (see "Two specialised kernels" in `benches/README.md`).

#![cfg_attr(not(target_arch = "x86_64"), allow(dead_code, reason = "AVX-512 exists only on x86-64"))]

use super::{
    layout::{Cell, Index},
    scalar::Scalar,
};

#[cfg(target_arch = "x86_64")]
mod avx512;
#[cfg(not(target_arch = "x86_64"))]
mod avx512 {
    use super::{Cell, Index, ROWS, Scalar, SmallTree};

    pub(super) fn is_at_hand() -> bool {
        false
    }

    pub(super) fn reach<X: Scalar, I: Index>(
        _: SmallTree<'_>,
        _: &[Cell<X, I>],
        _: &[[f32; ROWS]],
        _: &mut [f32; ROWS],
    ) -> bool {
        false
    }
}

/// The number of rows that are evaluated together.
pub(super) const ROWS: usize = 64;
/// The maximum number of leaves of a small tree.
const LEAVES: usize = 64;

/// The QuickScorer tables of a forest's small trees, concatenated.
#[derive(Clone, Debug, Default)]
pub(super) struct SmallTrees {
    sizes: Vec<Size>,
    /// For each split, the bitmask of the leaves in its left subtree.
    lefts: Vec<u32>,
    /// For each split, its cell index relative to the root.
    splits: Vec<u8>,
    /// For each leaf, its cell index relative to the root.
    leaves: Vec<u8>,
}

/// The lengths of one tree's tables. All zero for a tree that is not small.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    leaves: u8,
    /// The numbers of splits that mask out any of the first 32 leaves, and any of the others.
    splits: [u8; 2],
}

/// One small tree.
#[derive(Clone, Copy, Debug)]
pub(super) struct SmallTree<'a> {
    halves: [Half<'a>; 2],
    leaves: &'a [u8],
}

/// The splits that mask out any leaf of one group of 32.
#[derive(Clone, Copy, Debug)]
struct Half<'a> {
    lefts: &'a [u32],
    splits: &'a [u8],
}

impl SmallTrees {
    /// Adds the forest's next tree, whose first cell is its root.
    pub(super) fn push<X: Scalar, I: Index>(&mut self, cells: &[Cell<X, I>]) {
        // The kernel exists only for `f32` and AVX-512. `as_f32` serves as a test of the type here.
        let is_of_use = X::as_f32::<0>(&[]).is_some() && avx512::is_at_hand();
        let mut seen = Seen::default();
        // Cell indices are stored as bytes, so a small tree also has at most 256 cells.
        if !is_of_use || cells.len() > 1 << u8::BITS || seen.below(cells, 0).is_none() {
            return self.sizes.push(Size::default());
        }

        let mut size = Size { leaves: seen.leaves.len() as u8, splits: [0; 2] };
        for (half, count) in size.splits.iter_mut().enumerate() {
            let lefts = seen.splits.iter().map(|(split, left)| (*split, (left >> (32 * half)) as u32));
            for (split, left) in lefts.filter(|(_, left)| *left != 0) {
                self.lefts.push(left);
                self.splits.push(split);
                *count += 1;
            }
        }

        self.leaves.extend(seen.leaves);
        self.sizes.push(size);
    }

    /// One item per tree of the forest; `None` if it is not small.
    pub(super) fn iter(&self) -> impl Iterator<Item = Option<SmallTree<'_>>> {
        let mut lefts = &self.lefts[..];
        let mut splits = &self.splits[..];
        let mut leaves = &self.leaves[..];
        self.sizes.iter().map(move |size| {
            let halves = size
                .splits
                .map(|count| Half { lefts: take(&mut lefts, count), splits: take(&mut splits, count) });
            let leaves = take(&mut leaves, size.leaves);
            (!leaves.is_empty()).then_some(SmallTree { halves, leaves })
        })
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.sizes.shrink_to_fit();
        self.lefts.shrink_to_fit();
        self.splits.shrink_to_fit();
        self.leaves.shrink_to_fit();
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&self.sizes[..])
            + size_of_val(&self.lefts[..])
            + size_of_val(&self.splits[..])
            + size_of_val(&self.leaves[..])
    }
}

fn take<'a, T>(rest: &mut &'a [T], count: u8) -> &'a [T] {
    let (taken, left) = rest.split_at(count.into());
    *rest = left;
    taken
}

/// The leaves visited so far, and the splits with the bitmasks of their left subtrees.
#[derive(Default)]
struct Seen {
    leaves: Vec<u8>,
    splits: Vec<(u8, u64)>,
}

impl Seen {
    /// The bitmask of the leaves below a cell; `None` if the tree has too many. A shared subtree is counted
    /// once per parent.
    fn below<X: Scalar, I: Index>(&mut self, cells: &[Cell<X, I>], at: usize) -> Option<u64> {
        let Some(left) = cells[at].left(at) else {
            let number = self.leaves.len();
            self.leaves.push(at as u8);
            return (number < LEAVES).then(|| 1 << number);
        };
        let right_child = left + 1;
        let left = self.below(cells, left)?;
        let right = self.below(cells, right_child)?;
        self.splits.push((at as u8, left));
        Some(left | right)
    }
}

impl SmallTree<'_> {
    /// Writes the payload (the weight, or an index of the weights) of the leaf that each row reaches. `cells`
    /// starts at the tree's root, and `rows` has one column for each feature that the forest compares.
    /// Returns false and does nothing unless `X` is `f32`.
    pub(super) fn reach<X: Scalar, I: Index>(
        self,
        cells: &[Cell<X, I>],
        rows: &[[X; ROWS]],
        reached: &mut [X; ROWS],
    ) -> bool {
        X::as_f32(rows)
            .is_some_and(|rows| avx512::reach(self, cells, rows, pulp::bytemuck::cast_mut(reached)))
    }
}
