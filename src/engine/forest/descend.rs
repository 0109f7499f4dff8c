//! Branchless traversal of compiled decision trees.
//!
//! Each step of a descent waits for the load of its node, so several independent descents (*lanes*) are
//! interleaved: different rows in one tree, or one row in different trees. A step moves to the left or right
//! child by arithmetic, and a leaf steps to itself, so a finished lane can safely take further steps.
//!
//! A node is a [`Cell`], and its *slot* is the feature that it compares. A *tile* holds the values of each
//! slot for [`ROWS`] rows. A leaf stores its *payload*, a weight or an index of weights, in place of a
//! threshold.

use super::{
    LANES,
    compile::Root,
    layout::{Cell, Index, index},
    quickscorer::ROWS,
    scalar::Scalar,
};

/// The steps before the first check for finished descents. Checking pays because few leaves of a deep tree
/// are at its full depth.
const SURE: u32 = 6;
/// The steps between later checks.
const MORE: u32 = 3;

/// Descends `N` lanes through trees of at most `depth` levels and returns the leaf payloads. Each lane has
/// its own tree or its own row; `value(lane, slot)` reads the lane's row.
#[inline(always)]
pub(super) fn descend<X: Scalar, I: Index, const N: usize>(
    cells: &[Cell<X, I>],
    mut at: [usize; N],
    depth: u32,
    value: impl Fn(usize, usize) -> X,
) -> [X; N] {
    let mut taken = 0;
    while taken < depth {
        let steps = if taken == 0 { SURE } else { MORE }.min(depth - taken);
        at = walk(cells, at, steps, &value);
        taken += steps;
        if at.iter().all(|at| cells[*at].is_leaf()) {
            break;
        }
    }
    kept(cells, at)
}

/// Descends the first `rows` rows of a tile through the tree in `cells`. Rows that have reached a leaf free
/// their lanes for others.
pub(super) fn descend_tile<X: Scalar, I: Index>(
    cells: &[Cell<X, I>],
    root: Root,
    tile: &[[X; ROWS]],
    rows: usize,
) -> [X; ROWS] {
    // First, all rows take the steps after which many of them are expected to have reached a leaf.
    let mut at = [0; ROWS];
    let mut taken = root.crowded;
    for (first, at) in (0..rows).step_by(LANES).zip(at.as_chunks_mut().0) {
        *at = walk(cells, [0; LANES], taken, |lane, slot| tile[slot][first + lane]);
    }

    // Then only the unfinished rows continue, a few steps at a time.
    let mut under_way: [usize; ROWS] = std::array::from_fn(|row| row);
    let mut count = rows;
    while taken < root.depth {
        count = keep_under_way(cells, &at, &mut under_way, count);
        if count == 0 {
            break;
        }

        let steps = MORE.min(root.depth - taken);
        // The last group of eight may include finished or duplicate rows; extra steps do not change their
        // results. Row numbers are below `ROWS`, so `% ROWS` only spares a bounds check.
        for lanes in under_way[..count.next_multiple_of(LANES)].as_chunks::<LANES>().0 {
            let from: [usize; LANES] = std::array::from_fn(|lane| at[lanes[lane] % ROWS]);
            let to = walk(cells, from, steps, |lane, slot| tile[slot][lanes[lane] % ROWS]);
            lanes.iter().zip(to).for_each(|(row, to)| at[row % ROWS] = to);
        }
        taken += steps;
    }
    kept(cells, at)
}

/// Like [`descend_tile`], for too few rows to refill lanes: runs each group of eight to completion.
#[inline(never)]
pub(super) fn descend_eights<X: Scalar, I: Index>(
    cells: &[Cell<X, I>],
    depth: u32,
    tile: &[[X; ROWS]],
    rows: usize,
    leaves: &mut [X; ROWS],
) {
    for eight in 0..rows.div_ceil(LANES).min(ROWS / LANES) {
        leaves.as_chunks_mut().0[eight] =
            descend(cells, [0; LANES], depth, |lane, slot| tile[slot][eight * LANES + lane]);
    }
}

/// Moves the unfinished rows among the first `count` to the front, and returns their number.
fn keep_under_way<X: Scalar, I: Index>(
    cells: &[Cell<X, I>],
    at: &[usize; ROWS],
    rows: &mut [usize; ROWS],
    count: usize,
) -> usize {
    let mut kept = 0;
    for place in 0..count {
        let row = rows[place];
        rows[kept] = row;
        kept += usize::from(!cells[at[row % ROWS]].is_leaf());
    }
    kept
}

/// Advances each lane by `steps` steps. A lane that has reached a leaf stays there.
#[inline(always)]
fn walk<X: Scalar, I: Index, const N: usize>(
    cells: &[Cell<X, I>],
    mut at: [usize; N],
    steps: u32,
    value: impl Fn(usize, usize) -> X,
) -> [usize; N] {
    for _ in 0..steps {
        for lane in 0..N {
            let cell = cells[at[lane]];
            let left = value(lane, index(cell.slot)) <= cell.threshold;
            at[lane] += index(cell.step) + usize::from(!left);
        }
    }
    at
}

/// The payloads of the leaves at these indices.
#[inline(always)]
fn kept<X: Scalar, I: Index, const N: usize>(cells: &[Cell<X, I>], at: [usize; N]) -> [X; N] {
    let mut kept = [X::LEAST; N];
    for lane in 0..N {
        kept[lane] = cells[at[lane]].threshold;
    }
    kept
}
