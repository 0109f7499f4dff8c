//! The edges of the bins for numbers. A bin includes its upper edge.

use std::cmp::Reverse;

use embergrid_types::cold_sort_by_key;

/// The fewest rows of a value that has a bin of its own.
pub(super) const MIN_REPEATS: usize = 5;
/// The most numbers that have a bin each, beside tied percentiles.
const MAX_REPEATED: usize = 100;
/// Both tails are cut at one row in so many.
const TAILS: [usize; 6] = [200, 300, 500, 1_000, 3_000, 10_000];
/// The range is also cut into equal parts: a thin stretch between two modes lies within one percentile.
const EQUAL_PARTS: u8 = 20;
/// The bins just beyond each end of the range. A shift fills them evenly, and a sentinel such as -1 only one.
const OUTER_PARTS: u8 = 16;
/// The tolerated shift, as a part of the range from the 5th to the 95th percentile.
const SHIFT: f32 = 0.05;

/// Whether there are so few distinct numbers that each could have a bin: flags, counts and codes.
pub(super) fn is_discrete(sorted: &[f32]) -> bool {
    sorted.chunk_by(|a, b| a == b).nth(MAX_REPEATED).is_none()
}

/// The shift of all numbers that is no rare event, though it empties one tail and fills the other: ages grow
/// every day.
pub(super) fn tolerance(sorted: &[f32]) -> f32 {
    if is_discrete(sorted) {
        return 0.0;
    }
    let tail = sorted.len() / 20;
    let spread = sorted[sorted.len() - 1 - tail] - sorted[tail];
    if spread.is_finite() { SHIFT * spread } else { 0.0 }
}

/// The edges for the PSI.
pub(super) fn deciles(sorted: &[f32]) -> Vec<f32> {
    quantiles(sorted, 10, sorted.len().div_ceil(10).max(2))
}

/// The edges at which rows are counted: a superset of the deciles.
pub(super) fn fine(sorted: &[f32]) -> Vec<f32> {
    let mut edges = quantiles(sorted, 100, 2);
    let mut repeated: Vec<_> =
        sorted.chunk_by(|a, b| a == b).filter(|run| run.len() >= MIN_REPEATS).collect();
    cold_sort_by_key(&mut repeated, |run| Reverse(run.len()));
    edges.extend(repeated.iter().take(MAX_REPEATED).flat_map(|run| [run[0].next_down(), run[0]]));
    if let [min, .., max] = sorted {
        let tails = TAILS.iter().map(|one_in| sorted.len() / one_in).chain([0]);
        edges.extend(tails.flat_map(|rows| [sorted[rows].next_down(), sorted[sorted.len() - 1 - rows]]));
        let width = (max - min) / f32::from(EQUAL_PARTS);
        let margin = tolerance(sorted);
        let parts = (1..EQUAL_PARTS).map(|part| min + width * f32::from(part));
        let beyond = (1..=OUTER_PARTS)
            .map(|part| f32::from(part) / f32::from(OUTER_PARTS))
            .flat_map(|part| [min - part * margin, max + part * margin]);
        edges.extend(parts.chain(beyond).filter(|edge| edge.is_finite()));
    }
    edges.sort_unstable_by(f32::total_cmp);
    edges.dedup();
    edges
}

/// The distinct quantiles that cut sorted numbers into `parts`, by the inverse of the empirical distribution
/// function.
///
/// A quantile that occurs `ties` times or more gets a bin of its own. Otherwise a flag that is 1 in 95 % of
/// the rows would have all its deciles at 1, and could turn 0 unnoticed.
fn quantiles(sorted: &[f32], parts: usize, ties: usize) -> Vec<f32> {
    let quantiles =
        (1..parts).filter_map(|part| sorted.get((part * sorted.len()).div_ceil(parts).checked_sub(1)?));
    let mut edges: Vec<f32> = Vec::new();
    for &quantile in quantiles {
        let first = sorted.partition_point(|number| *number < quantile);
        let below = (sorted.get(first + ties - 1) == Some(&quantile)).then(|| quantile.next_down());
        for edge in below.into_iter().chain([quantile]) {
            if edges.last().is_none_or(|last| *last < edge) {
                edges.push(edge);
            }
        }
    }
    edges
}
