//! Trees evaluated bottom-up on one byte per row, without gathers.
//!
//! Each feature of a tile is replaced by its bin: the number of the forest's thresholds below it. A split is
//! then a comparison and a blend of 64 bytes, which selects for each row the leaf that its left or right
//! child has selected. Children may be shared, so a category set costs only one split per edge. The cost
//! grows with the number of splits, whereas a descent's grows with the depth: each tree uses the cheaper
//! method.

use std::collections::BTreeMap;

use foldhash::HashMap;

use super::TILE;
use super::compile::Root;
use super::layout::{Cell, Index, index};
use super::scalar::Scalar;

/// A virtual register: one byte for each row of a tile.
type Register = [u8; TILE];

/// The number of byte values, which limits the distinct leaves of a tree and the bins of a column.
const BYTE: usize = 256;
/// One level of descent for a tile takes as long as this many splits.
const SPLITS_PER_LEVEL: usize = 22;
/// With fewer rows a descent is faster even for stumps, because leaves are looked up for a full tile.
const MIN_ROWS: usize = 17;
/// The registers of larger trees would not fit into the cache.
const MAX_SPLITS: usize = 1024;

#[derive(Clone, Debug)]
pub(super) struct Binned<X> {
    /// A slot and its ascending thresholds. A slot with more bins than fit into a byte has several columns.
    columns: Vec<(usize, Vec<X>)>,
    /// One entry per tree of the forest; `None` if the tree uses another method.
    trees: Vec<Option<Tree<X>>>,
    /// The maximum numbers of leaves and splits per tree. The registers hold the columns, then the leaf
    /// indices, then the splits' results.
    leaves: usize,
    splits: usize,
    /// The minimum number of rows for which binning beats a descent. `None` if no tree is binned.
    min_rows: Option<usize>,
}

#[derive(Clone, Debug)]
struct Tree<X> {
    /// Children come first, and the root last.
    splits: Box<[Split]>,
    leaves: Box<[X]>,
}

#[derive(Clone, Copy, Debug)]
struct Split {
    column: u16,
    /// Rows in higher bins go right.
    bin: u8,
    /// Register indices, relative to the first leaf register.
    children: [u16; 2],
}

/// A tree without repeated nodes, before the bins are known.
#[derive(Default)]
struct Draft<X> {
    splits: Vec<(usize, X, [Child; 2])>,
    leaves: Vec<X>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Child {
    Leaf(usize),
    Split(usize),
}

impl<X: Scalar> Draft<X> {
    /// None if the tree is too large.
    fn of<I: Index>(cells: &[Cell<X, I>], max_splits: usize) -> Option<Draft<X>> {
        let (mut draft, mut known) = (Draft::default(), HashMap::default());
        let mut nodes = vec![Child::Leaf(0); cells.len()];
        for (at, cell) in cells.iter().enumerate().rev() {
            let (slot, children) =
                (index(cell.slot), cell.left(at).map(|left| [nodes[left], nodes[left + 1]]));
            nodes[at] =
                *known.entry((slot, cell.threshold.into().to_bits(), children)).or_insert_with(|| {
                    match children {
                        None => {
                            draft.leaves.push(cell.threshold);
                            Child::Leaf(draft.leaves.len() - 1)
                        }
                        Some(children) => {
                            draft.splits.push((slot, cell.threshold, children));
                            Child::Split(draft.splits.len() - 1)
                        }
                    }
                });
            (draft.leaves.len() <= BYTE && draft.splits.len() <= max_splits).then_some(())?;
        }
        Some(draft)
    }
}

/// The cost of a descent, measured in splits.
fn descent(root: &Root) -> usize {
    SPLITS_PER_LEVEL * (root.crowded + root.depth + 2) as usize / 2
}

impl<X: Scalar> Binned<X> {
    /// `skipped` tells for each tree whether it has a faster method already.
    pub(super) fn new<I: Index>(
        cells: &[Cell<X, I>],
        roots: &[Root],
        skipped: impl Iterator<Item = bool>,
    ) -> Binned<X> {
        let ends = roots.iter().skip(1).map(|root| root.cell as usize).chain([cells.len()]);
        let draft = |((root, end), is_skipped): ((&Root, usize), bool)| {
            if is_skipped {
                None
            } else {
                Draft::of(&cells[root.cell as usize..end], descent(root).min(MAX_SPLITS))
            }
        };
        let drafts: Vec<Option<Draft<X>>> = roots.iter().zip(ends).zip(skipped).map(draft).collect();
        let splits = drafts.iter().flatten().map(|draft| draft.splits.len());
        let descents =
            drafts.iter().zip(roots).filter(|(draft, _)| draft.is_some()).map(|(_, root)| descent(root));
        let mut binned = Binned {
            columns: columns(drafts.iter().flatten()),
            trees: Vec::new(),
            leaves: drafts.iter().flatten().map(|draft| draft.leaves.len()).max().unwrap_or(0),
            splits: splits.clone().max().unwrap_or(0),
            min_rows: (TILE * splits.sum::<usize>()).checked_div(descents.sum()),
        };
        binned.trees = drafts.into_iter().map(|draft| binned.tree(draft?)).collect();
        binned
    }

    fn tree(&self, draft: Draft<X>) -> Option<Tree<X>> {
        let register = |child| match child {
            Child::Leaf(number) => number as u16,
            Child::Split(number) => (self.leaves + number) as u16,
        };
        let split = |(slot, threshold, children): (usize, X, [Child; 2])| {
            let column = self
                .columns
                .partition_point(|(other, thresholds)| (*other, thresholds[0]) <= (slot, threshold))
                - 1;
            let bin = self.columns[column].1.partition_point(|other| *other < threshold) as u8;
            Some(Split { column: column.try_into().ok()?, bin, children: children.map(register) })
        };
        Some(Tree {
            splits: draft.splits.into_iter().map(split).collect::<Option<_>>()?,
            leaves: draft.leaves.into(),
        })
    }

    pub(super) fn pays_for(&self, rows: usize) -> bool {
        self.min_rows.is_some_and(|least| rows >= least.max(MIN_ROWS))
    }

    pub(super) fn registers(&self) -> usize {
        self.columns.len() + self.leaves + self.splits
    }

    /// Fills the registers that all trees read. NaN is above every threshold.
    #[inline(always)]
    pub(super) fn prepare(&self, tile: &[[X; TILE]], registers: &mut [Register]) {
        const HALF: usize = TILE / 2;
        let (bins, nodes) = registers.split_at_mut(self.columns.len());
        for ((slot, thresholds), bins) in self.columns.iter().zip(bins) {
            for (values, bins) in tile[*slot].as_chunks::<HALF>().0.iter().zip(bins.as_chunks_mut::<HALF>().0)
            {
                let (values, mut counts) = (*values, [thresholds.len() as u32; HALF]);
                for threshold in thresholds {
                    // Keeps the compiler from vectorising across the thresholds instead of the rows.
                    let threshold = *std::hint::black_box(threshold);
                    for row in 0..HALF {
                        counts[row] -= u32::from(values[row] <= threshold);
                    }
                }
                for row in 0..HALF {
                    bins[row] = counts[row].try_into().unwrap_or(u8::MAX);
                }
            }
        }
        for (number, leaf) in nodes[..self.leaves].iter_mut().enumerate() {
            *leaf = [number as u8; TILE];
        }
    }

    /// Writes the payload of the leaf that each row reaches. Returns false if this tree must be descended
    /// instead.
    #[inline(always)]
    pub(super) fn reach(&self, tree: usize, registers: &mut [Register], reached: &mut [X; TILE]) -> bool {
        let Some(tree) = &self.trees[tree] else { return false };
        let (bins, nodes) = registers.split_at_mut(self.columns.len());
        for (number, split) in tree.splits.iter().enumerate() {
            let (before, result) = nodes.split_at_mut(self.leaves + number);
            let [left, right] = split.children;
            blend(
                &bins[usize::from(split.column)],
                split.bin,
                &before[usize::from(left)],
                &before[usize::from(right)],
                &mut result[0],
            );
        }
        let root = tree.splits.len().checked_sub(1).map_or(0, |last| self.leaves + last);
        for (reached, leaf) in reached.iter_mut().zip(&nodes[root]) {
            *reached = tree.leaves[usize::from(*leaf)];
        }
        true
    }

    pub(super) fn bytes(&self) -> usize {
        let trees =
            self.trees.iter().flatten().map(|tree| size_of_val(&*tree.splits) + size_of_val(&*tree.leaves));
        let columns = self.columns.iter().map(|column| size_of_val(column) + size_of_val(&column.1[..]));
        size_of_val(&self.trees[..]) + trees.chain(columns).sum::<usize>()
    }
}

#[inline(always)]
fn blend(bins: &Register, bin: u8, left: &Register, right: &Register, out: &mut Register) {
    let mut result = [0; TILE];
    for row in 0..TILE {
        let mask = u8::from(bins[row] <= bin).wrapping_neg();
        result[row] = left[row] & mask | right[row] & !mask;
    }
    *out = result;
}

/// The distinct thresholds of each slot, in order.
fn columns<'a, X: Scalar>(drafts: impl Iterator<Item = &'a Draft<X>>) -> Vec<(usize, Vec<X>)> {
    let mut slots: BTreeMap<usize, Vec<X>> = BTreeMap::new();
    for (slot, threshold, _) in drafts.flat_map(|draft| &draft.splits) {
        slots.entry(*slot).or_default().push(*threshold);
    }
    let mut columns = Vec::new();
    for (slot, mut thresholds) in slots {
        thresholds.sort_unstable_by(|a, b| f64::total_cmp(&(*a).into(), &(*b).into()));
        thresholds.dedup();
        columns.extend(thresholds.chunks(BYTE - 1).map(|thresholds| (slot, thresholds.to_vec())));
    }
    columns
}
