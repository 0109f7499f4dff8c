//! The way down a tree, for several rows or trees side by side.

use super::LANES;
use super::compile::Root;
use super::layout::{Cell, Index, index};
use super::quickscorer::ROWS;
use super::scalar::Scalar;

/// Steps after which it is first seen which descents have ended, and then again: few of a deep tree's leaves are as deep as it is.
const SURE: u32 = 6;
const MORE: u32 = 3;

/// Through trees of at most `depth` levels, of which each lane has its own or its own row; gives what the leaves keep. `value` is
/// that of a lane's row in a slot.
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

/// The first `rows` rows of a tile through one tree, whose cells these are. Those that have reached their leaves leave their lanes to
/// others.
pub(super) fn descend_tile<X: Scalar, I: Index>(
    cells: &[Cell<X, I>],
    root: Root,
    tile: &[[X; ROWS]],
    rows: usize,
) -> [X; ROWS] {
    let mut at = [0; ROWS];
    let mut taken = root.crowded;
    for (first, at) in (0..rows).step_by(LANES).zip(at.as_chunks_mut().0) {
        *at = walk(cells, [0; LANES], taken, |lane, slot| tile[slot][first + lane]);
    }
    let mut under_way: [usize; ROWS] = std::array::from_fn(|row| row);
    let mut count = rows;
    while taken < root.depth {
        count = keep_under_way(cells, &at, &mut under_way, count);
        if count == 0 {
            break;
        }
        let steps = MORE.min(root.depth - taken);
        // The last eight may hold rows that have ended, or go on elsewhere: a step more does no harm to them.
        for lanes in under_way[..count.next_multiple_of(LANES)].as_chunks::<LANES>().0 {
            let from: [usize; LANES] = std::array::from_fn(|lane| at[lanes[lane] % ROWS]);
            let to = walk(cells, from, steps, |lane, slot| tile[slot][lanes[lane] % ROWS]);
            lanes.iter().zip(to).for_each(|(row, to)| at[row % ROWS] = to);
        }
        taken += steps;
    }
    kept(cells, at)
}

/// The same for too few rows to refill lanes from: eight at a time, each eight to its end.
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

/// Moves those of the first `count` rows to the front that have not reached a leaf; how many there are.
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

/// So many steps; who has reached a leaf stays there.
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

/// What the leaves keep.
#[inline(always)]
fn kept<X: Scalar, I: Index, const N: usize>(cells: &[Cell<X, I>], at: [usize; N]) -> [X; N] {
    let mut kept = [X::LEAST; N];
    for lane in 0..N {
        kept[lane] = cells[at[lane]].threshold;
    }
    kept
}
