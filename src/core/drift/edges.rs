//! Chooses the edges of the histogram bins in which drift monitoring counts a numeric feature or score, from
//! the sorted values of the model's reference data.
//!
//! There are two sets of edges. The population stability index (PSI) uses the [`deciles`]. Rows are counted
//! in the much [finer](fine) bins in which the change of a rare value or a thin tail can be seen.
//!
//! A bin includes its upper edge. So a value `x` gets a bin of its own from the two edges `x.next_down()` and
//! `x`.

use std::cmp::Reverse;

use embergrid_types::cold_sort_by_key;

/// The fewest rows of a value that has a bin of its own.
pub(super) const MIN_REPEATS: usize = 5;
/// The most numbers that have a bin each, not counting tied percentiles.
const MAX_REPEATED: usize = 100;
/// For each `n` here, both tails get an edge beyond which one in `n` rows lies.
const TAILS: [usize; 6] = [200, 300, 500, 1_000, 3_000, 10_000];
/// The number of parts of equal width that the range is cut into.
const EQUAL_PARTS: u8 = 20;
/// The number of bins just beyond each end of the range.
const OUTER_PARTS: u8 = 16;
/// The [tolerated](tolerance) shift, as a part of the range from the 5th to the 95th percentile.
const SHIFT: f32 = 0.05;

/// Whether there are so few distinct numbers that each could have a bin, as for flags, counts and codes.
pub(super) fn is_discrete(sorted: &[f32]) -> bool {
    sorted.chunk_by(|a, b| a == b).nth(MAX_REPEATED).is_none()
}

/// The distance by which all numbers may shift without being reported as a rare event.
///
/// Ages, for example, grow every day. That empties one tail and fills the other, and would otherwise look
/// like a large change in both.
pub(super) fn tolerance(sorted: &[f32]) -> f32 {
    if is_discrete(sorted) {
        return 0.0;
    }
    // Leaving out a twentieth at each end gives the range from the 5th to the 95th percentile.
    let tail = sorted.len() / 20;
    let spread = sorted[sorted.len() - 1 - tail] - sorted[tail];
    if spread.is_finite() { SHIFT * spread } else { 0.0 }
}

/// The edges for the PSI. A value that fills a whole decile gets a bin of its own.
pub(super) fn deciles(sorted: &[f32]) -> Vec<f32> {
    let rows_per_decile = sorted.len().div_ceil(10);
    quantiles(sorted, 10, rows_per_decile.max(2))
}

/// The edges at which rows are counted: a superset of the deciles.
pub(super) fn fine(sorted: &[f32]) -> Vec<f32> {
    let mut edges = quantiles(sorted, 100, 2);

    // The most frequent values get a bin each.
    let mut repeated: Vec<_> =
        sorted.chunk_by(|a, b| a == b).filter(|run| run.len() >= MIN_REPEATS).collect();
    cold_sort_by_key(&mut repeated, |run| Reverse(run.len()));
    for run in repeated.iter().take(MAX_REPEATED) {
        edges.extend([run[0].next_down(), run[0]]);
    }

    if let &[min, .., max] = sorted {
        // The tails are cut more finely than into percentiles. The added tail of 0 rows puts edges at the
        // minimum and the maximum.
        for tail_rows in TAILS.iter().map(|one_in| sorted.len() / one_in).chain([0]) {
            edges.push(sorted[tail_rows].next_down());
            edges.push(sorted[sorted.len() - 1 - tail_rows]);
        }

        // A thin stretch between two modes lies within one percentile, so the range is also cut by width.
        let width = (max - min) / f32::from(EQUAL_PARTS);
        let inner = (1..EQUAL_PARTS).map(|part| min + width * f32::from(part));
        edges.extend(inner.filter(|edge| edge.is_finite()));

        // The bins beyond the range tell a shift, which fills them evenly, from a sentinel such as -1, which
        // fills only one.
        let margin = tolerance(sorted);
        let fractions = (1..=OUTER_PARTS).map(|part| f32::from(part) / f32::from(OUTER_PARTS));
        let outer = fractions.flat_map(|fraction| [min - fraction * margin, max + fraction * margin]);
        edges.extend(outer.filter(|edge| edge.is_finite()));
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
    if sorted.is_empty() {
        return Vec::new();
    }

    let mut edges = Vec::new();
    for part in 1..parts {
        let rank = (part * sorted.len()).div_ceil(parts);
        let quantile = sorted[rank - 1];

        let first = sorted.partition_point(|number| *number < quantile);
        let is_tied = sorted.get(first + ties - 1) == Some(&quantile);
        if is_tied {
            push_if_greater(&mut edges, quantile.next_down());
        }
        push_if_greater(&mut edges, quantile);
    }
    edges
}

/// Appends an edge, unless it would not keep the edges strictly ascending.
fn push_if_greater(edges: &mut Vec<f32>, edge: f32) {
    if edges.last().is_none_or(|last| *last < edge) {
        edges.push(edge);
    }
}
