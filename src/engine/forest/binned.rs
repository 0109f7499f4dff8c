//! Evaluates decision trees bottom-up on one byte per row. A descent from the root loads a different node for
//! each row, whereas this method does the same work for all rows, and so vectorises.
//!
//! A *tile* is a group of 64 rows that are evaluated together, and a *slot* is one of the features that the
//! trees compare. A leaf's *payload* is its weight, or an index of its weights.
//!
//! Each feature of a tile is replaced by its bin: the number of the forest's thresholds below it. A split is
//! then a comparison and a blend of 64 bytes, which selects for each row the leaf that its left or right
//! child has selected. Children may be shared, so a category set costs only one split per edge. The cost
//! grows with the number of splits, whereas a descent's grows with the depth: each tree uses the cheaper
//! method.

use std::collections::BTreeMap;

use foldhash::HashMap;

use super::{
    TILE,
    compile::Root,
    layout::{Cell, Index, index},
    scalar::Scalar,
};

/// A virtual register: one byte for each row of a tile.
type Register = [u8; TILE];

/// The number of byte values, which limits the distinct leaves of a tree and the bins of a column.
const BYTE: usize = 256;
/// One level of descent for a tile takes as long as this many splits.
const SPLITS_PER_LEVEL: usize = 22;
/// With fewer rows a descent is faster even for stumps, because leaves are looked up for a full tile.
const MIN_ROWS: usize = 17;
/// The registers of larger trees would not fit into the cache, nor their offsets into 16 bits.
const MAX_SPLITS: usize = 768;
const _: () = assert!((BYTE + MAX_SPLITS) * TILE <= 1 << u16::BITS);
/// The space for the registers of a tree's nodes. Every offset of 16 bits is within it, so none needs a
/// bounds check.
const NODE_BYTES: usize = (1 << u16::BITS) + TILE;
/// Bins are stored with this bit flipped, because AVX2 compares only signed bytes.
const SIGN: u8 = 0x80;

#[derive(Clone, Debug)]
pub(super) struct Binned<X> {
    /// A slot and its ascending thresholds. A slot with more bins than fit into a byte has several columns.
    columns: Vec<(usize, Vec<X>)>,
    /// One entry per tree of the forest; `None` if the tree uses another method.
    trees: Vec<Option<Tree>>,
    /// The payloads of the leaves of all trees, padded so that every byte is a valid index from a tree's
    /// first one.
    payloads: Vec<X>,
    /// The maximum number of leaves per tree. The registers hold the columns, then the leaf indices, then the
    /// splits' results.
    leaves: usize,
    /// The minimum number of rows for which binning beats a descent. `None` if no tree is binned.
    min_rows: Option<usize>,
}

#[derive(Clone, Debug)]
struct Tree {
    /// Children come first, and the root last.
    splits: Box<[Split]>,
    first_payload: usize,
}

#[derive(Clone, Copy, Debug)]
struct Split {
    column: u16,
    /// Rows in higher bins go right.
    bin: i8,
    /// The offsets of registers, in bytes from the first leaf register.
    children: [u16; 2],
    result: u16,
}

/// A tree without repeated nodes, before the bins are known.
#[derive(Default)]
struct Draft<X> {
    /// The slot, the threshold and the two children of each split.
    splits: Vec<(usize, X, [Child; 2])>,
    leaves: Vec<X>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Child {
    Leaf(usize),
    Split(usize),
}

impl<X: Scalar> Draft<X> {
    /// Merges the identical subtrees of the tree in `cells`. Returns `None` if the tree is too large.
    fn of<I: Index>(cells: &[Cell<X, I>], max_splits: usize) -> Option<Draft<X>> {
        let mut draft = Draft::default();
        let mut known = HashMap::default();
        let mut nodes = vec![Child::Leaf(0); cells.len()];

        // Children follow their parents in `cells`, so going backwards visits them first.
        for (at, cell) in cells.iter().enumerate().rev() {
            let slot = index(cell.slot);
            let children = cell.left(at).map(|left| [nodes[left], nodes[left + 1]]);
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
            if draft.leaves.len() > BYTE || draft.splits.len() > max_splits {
                return None;
            }
        }
        Some(draft)
    }
}

/// The estimated cost of descending a tree, measured in splits. The number of levels lies halfway between
/// `crowded`, by which many rows have reached a leaf, and the full depth.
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
            payloads: Vec::new(),
            min_rows: (TILE * splits.sum::<usize>()).checked_div(descents.sum()),
        };

        binned.trees = drafts.into_iter().map(|draft| binned.tree(draft?)).collect();
        binned.payloads.extend([X::LEAST; BYTE]);
        binned.payloads.shrink_to_fit();
        binned
    }

    /// Translates the thresholds of a draft to bins, and its nodes to registers.
    fn tree(&mut self, draft: Draft<X>) -> Option<Tree> {
        let register = |child| match child {
            Child::Leaf(number) => (number * TILE) as u16,
            Child::Split(number) => ((self.leaves + number) * TILE) as u16,
        };
        let split = |(number, (slot, threshold, children)): (usize, (usize, X, [Child; 2]))| {
            // Of the slot's columns, the last one that starts at or below the threshold contains it.
            let column = self
                .columns
                .partition_point(|(other, thresholds)| (*other, thresholds[0]) <= (slot, threshold))
                - 1;
            let bin = self.columns[column].1.partition_point(|other| *other < threshold) as u8;
            Some(Split {
                column: column.try_into().ok()?,
                bin: (bin ^ SIGN).cast_signed(),
                children: children.map(register),
                result: register(Child::Split(number)),
            })
        };

        let splits = draft.splits.into_iter().enumerate().map(split).collect::<Option<_>>()?;
        let first_payload = self.payloads.len();
        self.payloads.extend(draft.leaves);
        Some(Tree { splits, first_payload })
    }

    /// Whether binning beats a descent for a tile of this many rows.
    pub(super) fn pays_for(&self, rows: usize) -> bool {
        self.min_rows.is_some_and(|least| rows >= least.max(MIN_ROWS))
    }

    /// The number of registers that the caller must provide to `prepare` and `reach`.
    pub(super) fn registers(&self) -> usize {
        self.columns.len() + NODE_BYTES / TILE
    }

    /// Fills the registers that all trees read. NaN is above every threshold.
    #[inline(always)]
    pub(super) fn prepare(&self, tile: &[[X; TILE]], registers: &mut [Register]) {
        const HALF: usize = TILE / 2;
        let (bins, nodes) = registers.split_at_mut(self.columns.len());
        for ((slot, thresholds), bins) in self.columns.iter().zip(bins) {
            for (values, bins) in tile[*slot].as_chunks::<HALF>().0.iter().zip(bins.as_chunks_mut::<HALF>().0)
            {
                let values = *values;
                let mut counts = [thresholds.len() as u32; HALF];
                for threshold in thresholds {
                    // Keeps the compiler from vectorising across the thresholds instead of the rows.
                    let threshold = *std::hint::black_box(threshold);
                    for row in 0..HALF {
                        counts[row] -= u32::from(values[row] <= threshold);
                    }
                }
                for row in 0..HALF {
                    bins[row] = counts[row].try_into().unwrap_or(u8::MAX) ^ SIGN;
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
        let nodes = &mut nodes.as_flattened_mut()[..NODE_BYTES];
        let register = |offset: u16| usize::from(offset)..usize::from(offset) + TILE;

        for &Split { column, bin, children: [left, right], result } in &tree.splits[..] {
            let blended =
                blend(&bins[usize::from(column)], bin, &nodes[register(left)], &nodes[register(right)]);
            nodes[register(result)].copy_from_slice(&blended);
        }

        let root = tree.splits.last().map_or(0, |root| root.result);
        let payloads = &self.payloads[tree.first_payload..][..BYTE];
        for (reached, leaf) in reached.iter_mut().zip(&nodes[register(root)]) {
            *reached = payloads[usize::from(*leaf)];
        }
        true
    }

    pub(super) fn bytes(&self) -> usize {
        let trees = self.trees.iter().flatten().map(|tree| size_of_val(&*tree.splits));
        let columns = self.columns.iter().map(|column| size_of_val(column) + size_of_val(&column.1[..]));
        size_of_val(&self.trees[..]) + size_of_val(&self.payloads[..]) + trees.chain(columns).sum::<usize>()
    }
}

/// For each row, the byte of `left` if the row's bin is at most `bin`, else that of `right`.
#[inline(always)]
fn blend(bins: &Register, bin: i8, left: &[u8], right: &[u8]) -> Register {
    let mut result = [0; TILE];
    for row in 0..TILE {
        let mask = u8::from(bins[row].cast_signed() <= bin).wrapping_neg();
        result[row] = left[row] & mask | right[row] & !mask;
    }
    result
}

/// The distinct thresholds of each slot, in order, cut into columns. `n` thresholds make `n + 1` bins, so a
/// column has at most 255.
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
