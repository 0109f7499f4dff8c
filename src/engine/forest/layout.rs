//! The memory layout of a compiled forest of decision trees: one array of small nodes (*cells*) for all
//! trees, with siblings adjacent and after their parents. Before a row descends the trees, the features that
//! they compare are copied into a short array, whose entries are the *slots*.
//!
//! A descent needs no branch: it repeats `at += step + !(x[slot] <= threshold)` once per level. A leaf's step
//! is zero, and in place of a threshold it stores its *payload*, a weight or an index of weights. Its slot
//! holds the constant [`Scalar::LEAST`], which is `<=` any payload. So no input, not even NaN, moves a row
//! off a leaf. Splits that send NaN left read a separate slot, in which NaN is replaced by that constant.
//!
//! The input is a [`Lowered`] tree, which has only `<=` splits and lists children *before* their parents. Its
//! nodes may be shared: equal leaves are merged, and all comparisons that test one set of categories lead to
//! the same two subtrees. A node can therefore have several parents, and a different sibling under each.
//! [`Pairs`] handles this by placing pairs of siblings instead of single nodes.

use std::collections::{BTreeSet, HashMap, hash_map::Entry};

use embergrid_types::cold_sort_by_key;

use super::{
    batch::Strides,
    lower::{Lean, Lowered},
    scalar::Scalar,
};

/// A node: 8 bytes with `f32` and `u16`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Cell<X, I> {
    /// A split's threshold, or a leaf's payload: its weight, or an index of its weights.
    pub(super) threshold: X,
    /// The index of the slot that holds the compared value; see [`Slots`].
    pub(super) slot: I,
    /// The offset to the left child; the right child follows it. Zero in a leaf.
    pub(super) step: I,
}

/// An unsigned integer type wide enough for slots and steps: `u16` or `u32`.
pub(super) trait Index: Copy + Default + Into<u32> + TryFrom<usize> + Send + Sync + 'static {}
impl Index for u16 {}
impl Index for u32 {}

#[inline(always)]
pub(super) fn index<I: Index>(number: I) -> usize {
    let number: u32 = number.into();
    number as usize
}

impl<X, I: Index> Cell<X, I> {
    #[inline(always)]
    pub(super) fn is_leaf(&self) -> bool {
        index(self.step) == 0
    }

    /// The index of the left child, given this cell's index; `None` for a leaf.
    pub(super) fn left(&self, at: usize) -> Option<usize> {
        (!self.is_leaf()).then(|| at + index(self.step))
    }
}

/// The assignment of slots: first the features that splits compare, then the constant [`Scalar::LEAST`].
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Slots {
    /// The number of columns that an input row must have.
    pub(super) features: usize,
    /// For each slot: whether NaN is replaced by the constant, and the source column. Sorted.
    sources: Vec<(bool, u32)>,
}

impl Slots {
    pub(super) fn new<'a, X: Scalar>(features: usize, trees: impl Iterator<Item = &'a Lowered<X>>) -> Slots {
        let mut sources = BTreeSet::new();
        for node in trees.flat_map(|tree| &tree.nodes) {
            if let Lean::Split { feature, nan_left, .. } = *node {
                sources.insert((nan_left, feature));
            }
        }
        Slots { features, sources: sources.into_iter().collect() }
    }

    pub(super) fn count(&self) -> usize {
        self.sources.len() + 1
    }

    /// The slot that a split on `feature` reads.
    fn of(&self, feature: u32, nan_left: bool) -> usize {
        self.sources.partition_point(|source| *source < (nan_left, feature))
    }

    /// The slot of the constant, which leaves read.
    fn constant(&self) -> usize {
        self.sources.len()
    }

    /// Copies the first `rows` rows of the matrix `x` into `slots`, each of which has space for `N` rows. The
    /// values beyond `rows` are unspecified.
    #[inline]
    pub(super) fn load<X: Scalar, const N: usize>(
        &self,
        (x, at): (&[X], Strides),
        rows: usize,
        slots: &mut [[X; N]],
    ) {
        for (&(nan_left, feature), slot) in self.sources.iter().zip(&mut *slots) {
            let column = &x[feature as usize * at.column..];
            match column.first_chunk() {
                Some(values) if N == 1 || at.row == 1 => *slot = *values,
                _ => (0..rows).for_each(|row| slot[row] = column[row * at.row]),
            }
            if nan_left {
                // NaN fails the comparison, and so becomes the constant.
                slot.iter_mut().for_each(|value| *value = if *value > X::LEAST { *value } else { X::LEAST });
            }
        }
        slots[self.constant()] = [X::LEAST; N];
    }
}

/// Appends a lowered tree to `cells`. Returns false and leaves `cells` invalid if `I` is too narrow.
///
/// `keep` stores the weights `first..first + count` of a leaf and returns its payload.
pub(super) fn append<X: Scalar, I: Index>(
    tree: &Lowered<X>,
    slots: &Slots,
    mut keep: impl FnMut(u32, u32) -> Option<X>,
    cells: &mut Vec<Cell<X, I>>,
) -> bool {
    let pairs = Pairs::of(tree);
    let start = cells.len();
    cells.resize(start + 1 + 2 * pairs.order.len(), Cell::default());

    // Writes a node to the cell `at`, counted from the root. Returns false if a field cannot represent it.
    let mut put = |at: usize, node: u32| {
        let (threshold, slot, step) = match tree.nodes[node as usize] {
            Lean::Leaf { first, count } => (keep(first, count), slots.constant(), 0),
            Lean::Split { feature, threshold, nan_left, left, right } => {
                (Some(threshold), slots.of(feature, nan_left), pairs.at[&(left, right)].place - at)
            }
        };
        let (Some(threshold), Ok(slot), Ok(step)) = (threshold, I::try_from(slot), I::try_from(step)) else {
            return false;
        };
        cells[start + at] = Cell { threshold, slot, step };
        true
    };

    put(0, tree.root)
        && pairs.order.iter().all(|pair| {
            let place = pairs.at[pair].place;
            put(place, pair.0) && put(place + 1, pair.1)
        })
}

/// The distinct sibling pairs of a tree, and the cell index of each. A node that occurs in several pairs is
/// duplicated, but its descendants are not.
struct Pairs {
    /// The pairs, keyed by the indices of their left and right node in the lowered tree.
    at: HashMap<(u32, u32), Pair>,
    /// The keys of `at`, in the order of their cells.
    order: Vec<(u32, u32)>,
}

struct Pair {
    /// The length of the longest path from the root to the pair.
    level: u32,
    /// The index of the left sibling's cell, relative to the root.
    place: usize,
}

impl Pairs {
    fn of<X: Scalar>(tree: &Lowered<X>) -> Pairs {
        let mut level = vec![None; tree.nodes.len()];
        let mut pairs = Pairs { at: HashMap::new(), order: Vec::new() };
        level[tree.root as usize] = Some(0);

        // Children come before their parents in `nodes`, so going backwards visits all parents of a node
        // first, and its level is final when it is reached. A node without a level is unreachable from the
        // root.
        for (index, node) in tree.nodes.iter().enumerate().rev() {
            let (Some(above), Lean::Split { left, right, .. }) = (level[index], node) else { continue };
            let below = above + 1;
            match pairs.at.entry((*left, *right)) {
                Entry::Occupied(mut pair) => pair.get_mut().level = pair.get().level.max(below),
                Entry::Vacant(pair) => {
                    pair.insert(Pair { level: below, place: 0 });
                    pairs.order.push((*left, *right));
                }
            }
            for child in [*left, *right] {
                level[child as usize] = level[child as usize].max(Some(below));
            }
        }

        // Steps are unsigned, so a shared pair must come after all of its parents. Ordering by the longest
        // path ensures that. Cell 0 is the root.
        cold_sort_by_key(&mut pairs.order, |pair| pairs.at[pair].level);
        for (number, pair) in pairs.order.iter().enumerate() {
            if let Some(pair) = pairs.at.get_mut(pair) {
                pair.place = 1 + 2 * number;
            }
        }
        pairs
    }
}
