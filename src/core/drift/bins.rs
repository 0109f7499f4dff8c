//! The bins in which drift monitoring counts one feature or score: intervals for numbers, or the most
//! frequent categories.
//!
//! The bins are chosen once, from the reference data of a model. Recent rows are counted in the same bins,
//! and two kinds of figures compare the counts:
//!
//! - The population stability index (PSI) needs a few well-filled bins, so the counts are
//!   [merged](Bins::coarsen) for it.
//! - The *fold change*, the factor by which a share has grown or shrunk, looks for rare events. It is tested
//!   on single bins and on [runs](Bins::runs) of adjacent ones.

use std::{cmp::Reverse, collections::BTreeMap, ops::Range};

use embergrid_api::report::drift::VariableKind;
use embergrid_types::{cold_sort_by, cold_sort_by_key};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    edges::{self, MIN_REPEATS},
    fold_change::{BURST_ROWS, RANGE_BURST_ROWS, SCORE_BURST_ROWS},
    statistics::kolmogorov_smirnov,
};
use crate::binding::Observation;

/// The index of the bin for null.
pub(super) const NULL: usize = 0;
/// A bound on the edges of a histogram that is read from a file, far above those of a fitted one.
const MAX_EDGES: usize = 4_096;
/// The most categories that have a bin each.
const MAX_REPEATED: usize = 250;
/// The most categories that keep their bins in the PSI.
const FREQUENT: usize = 50;
/// The fewest rows that a category needs to keep its bin in the PSI. A rarer one is among the most frequent
/// only by chance. It would be less frequent in other rows, and that would pass for drift.
const MIN_FREQUENCY: usize = 10;
/// The most categories that are remembered. If there are more, unseen ones are not told from rare ones.
const MAX_KNOWN: usize = 10_000;
/// The lengths of the tested runs of bins for numbers. Single bins are tested too, and so are *tails*: all
/// bins below or above an edge.
const RUN_LENGTHS: [usize; 3] = [2, 4, 8];
/// The number of independent tests that the tails count as: they are nested, and so correlate.
const TAIL_TESTS: usize = 10;

/// Adjacent bins whose fold change is tested together.
pub(super) struct Run {
    pub(super) bins: Range<usize>,
    /// The number of tests that share its significance level.
    pub(super) tests: usize,
}

/// The bins of one feature or score. The first is [`NULL`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Bins {
    /// The bins for numbers. Bin `i + 1` ends at `edges[i]` and includes it, and the last bin is above all
    /// edges.
    Quantiles {
        edges: Vec<f32>,
        /// The edges of the coarser bins for the PSI: a subset of `edges`.
        deciles: Vec<f32>,
        /// Whether the reference has only a few distinct numbers: see [`edges::is_discrete`].
        is_discrete: bool,
        /// The distance by which all numbers may shift without a fold change: see [`edges::tolerance`].
        tolerance: f32,
    },
    /// The bins for categories. Bin `i + 1` is that of `repeated[i]`. Two more follow: one for the rare
    /// categories, and one for those that the reference lacks.
    Categories {
        /// The categories that have a bin each, sorted.
        repeated: Vec<String>,
        /// The categories that keep their bins in the PSI: a sorted subset of `repeated`.
        frequent: Vec<String>,
        /// The sorted hashes of all categories of the reference, unless there are too many.
        known: Option<Vec<u64>>,
    },
}

impl Bins {
    /// Chooses the bins for the values of a reference.
    pub(super) fn fit<'a>(values: impl Iterator<Item = &'a Observation>) -> Bins {
        let mut numbers = Vec::new();
        let mut categories = BTreeMap::<&str, usize>::new();
        for value in values {
            match value {
                Observation::Null => {}
                Observation::Number(number) => numbers.push(*number),
                Observation::Category(category) => *categories.entry(category).or_default() += 1,
            }
        }
        if !categories.is_empty() {
            return Bins::of_categories(categories);
        }

        numbers.sort_unstable_by(f32::total_cmp);
        Bins::Quantiles {
            edges: edges::fine(&numbers),
            deciles: edges::deciles(&numbers),
            is_discrete: edges::is_discrete(&numbers),
            tolerance: edges::tolerance(&numbers),
        }
    }

    fn of_categories(counts: BTreeMap<&str, usize>) -> Bins {
        let mut known: Vec<u64> = counts.keys().map(|category| xxh3_64(category.as_bytes())).collect();
        known.sort_unstable();

        let mut by_frequency: Vec<(&str, usize)> = counts.into_iter().collect();
        cold_sort_by_key(&mut by_frequency, |(_, count)| Reverse(*count));
        let most_frequent = |limit: usize, min_rows: usize| {
            let top = by_frequency.iter().take(limit).filter(|(_, count)| *count >= min_rows);
            let mut names: Vec<String> = top.map(|(name, _)| (*name).to_owned()).collect();
            cold_sort_by(&mut names, String::cmp);
            names
        };

        Bins::Categories {
            repeated: most_frequent(MAX_REPEATED, MIN_REPEATS),
            frequent: most_frequent(FREQUENT, MIN_FREQUENCY),
            known: (known.len() <= MAX_KNOWN).then_some(known),
        }
    }

    /// Whether its edges or categories are in order, and not more than [`fit`](Self::fit) would choose.
    pub(super) fn is_well_formed(&self) -> bool {
        match self {
            Bins::Quantiles { edges, deciles, .. } => {
                edges.len().max(deciles.len()) <= MAX_EDGES && edges.is_sorted() && deciles.is_sorted()
            }
            Bins::Categories { repeated, frequent, .. } => {
                repeated.len().max(frequent.len()) <= MAX_REPEATED
                    && repeated.is_sorted()
                    && frequent.is_sorted()
            }
        }
    }

    /// The number of bins, including those for null and for the values beyond the edges or the listed
    /// categories.
    pub(super) fn count(&self) -> usize {
        match self {
            Bins::Quantiles { edges, .. } => edges.len() + 2,
            Bins::Categories { repeated, .. } => repeated.len() + 3,
        }
    }

    /// The index of a value's bin.
    pub(super) fn index(&self, value: &Observation) -> usize {
        match (self, value) {
            (_, Observation::Null) => NULL,
            (Bins::Quantiles { edges, .. }, Observation::Number(number)) => bin_of_number(edges, *number),
            (Bins::Categories { repeated, known, .. }, Observation::Category(category)) => {
                if let Ok(position) = repeated.binary_search(category) {
                    return position + 1;
                }

                let rare_bin = repeated.len() + 1;
                let unseen_bin = rare_bin + 1;
                match known {
                    Some(known) if known.binary_search(&xxh3_64(category.as_bytes())).is_err() => unseen_bin,
                    _ => rare_bin,
                }
            }
            // A predicted class may be stored in a column of floats.
            (Bins::Categories { .. }, Observation::Number(class)) => {
                self.index(&Observation::Category(class.to_string()))
            }
            // A reference with only nulls gets the bins for numbers, even if the feature is categorical.
            (Bins::Quantiles { .. }, Observation::Category(_)) => self.count() - 1,
        }
    }

    /// Merges counts into the coarser bins of the PSI: null, and then the deciles, or the frequent categories
    /// and one bin for all others.
    pub(super) fn coarsen(&self, counts: &[f64]) -> Vec<f64> {
        let last = match self {
            Bins::Quantiles { deciles, .. } => deciles.len() + 1,
            Bins::Categories { frequent, .. } => frequent.len() + 1,
        };

        let mut coarse = vec![0.0; last + 1];
        for (bin, count) in counts.iter().enumerate() {
            coarse[self.coarse_bin(bin).unwrap_or(last)] += count;
        }
        coarse
    }

    /// The coarse bin that a bin is merged into. Returns `None` for the bin above all edges and for the
    /// categories that are not frequent, which go into the last one.
    fn coarse_bin(&self, bin: usize) -> Option<usize> {
        if bin == NULL {
            return Some(NULL);
        }
        match self {
            Bins::Quantiles { edges, deciles, .. } => {
                let upper_edge = edges.get(bin - 1)?;
                Some(bin_of_number(deciles, *upper_edge))
            }
            Bins::Categories { repeated, frequent, .. } => {
                let category = repeated.get(bin - 1)?;
                let position = frequent.binary_search(category).ok()?;
                Some(position + 1)
            }
        }
    }

    /// The names of the bins of [`Bins::coarsen`].
    pub(super) fn labels(&self) -> Vec<String> {
        let mut labels = vec!["null".to_owned()];
        match self {
            Bins::Quantiles { deciles, .. } => {
                labels.extend(deciles.iter().map(|edge| upper_bound_label(deciles, *edge)));
                labels.push(match deciles.last() {
                    Some(edge) => format!("> {edge}"),
                    None => "other".to_owned(),
                });
            }
            Bins::Categories { frequent, .. } => {
                labels.extend(frequent.iter().map(|category| format!("= {category}")));
                labels.push("other".to_owned());
            }
        }
        labels
    }

    /// The runs of bins whose fold change is tested: each bin and, for numbers, the tails and short runs in
    /// between.
    pub(super) fn runs(&self) -> Vec<Run> {
        let end = self.count();
        let mut ranges: Vec<_> = (0..end).map(|bin| bin..bin + 1).collect();
        let mut tails = Vec::new();
        match self {
            // Rare and unseen categories count together, because the reference has no unseen ones by
            // definition.
            Bins::Categories { .. } => {
                ranges.truncate(end - 2);
                ranges.push(end - 2..end);
            }
            // The longer runs begin at bin 1, since null is not adjacent to any number.
            Bins::Quantiles { .. } => {
                for length in RUN_LENGTHS {
                    ranges.extend((1 + length..end).map(|run_end| run_end - length..run_end));
                }
                for cut in 2..end {
                    tails.push(Run { bins: 1..cut, tests: TAIL_TESTS });
                    tails.push(Run { bins: cut..end, tests: TAIL_TESTS });
                }
            }
        }

        let tests = ranges.len();
        ranges.into_iter().map(|bins| Run { bins, tests }).chain(tails).collect()
    }

    /// The number of rows by which a single busy entity may change a run. A smaller change is not reported.
    pub(super) fn burst_rows(&self, run: &Range<usize>, kind: VariableKind) -> f64 {
        let is_continuous = run.start != NULL && matches!(self, Bins::Quantiles { is_discrete: false, .. });
        if !is_continuous && !self.is_range(run) {
            BURST_ROWS
        } else if kind == VariableKind::Score {
            SCORE_BURST_ROWS
        } else {
            RANGE_BURST_ROWS
        }
    }

    /// The larger of the two counts that a range of numbers has when it is moved down and up by the
    /// [tolerance](edges::tolerance). `sums` are the prefix sums of the counts.
    ///
    /// Returns `None` if the run is not a range, or no shift is tolerated.
    pub(super) fn shifted_count(&self, run: &Range<usize>, sums: &[f64]) -> Option<f64> {
        let Bins::Quantiles { edges, tolerance, .. } = self else { return None };
        let can_shift = *tolerance > 0.0 && self.is_range(run);
        if !can_shift {
            return None;
        }

        // The open end of a tail stays where it is.
        let (low, high) = bounds(edges, run);
        let count_with = |shift: f32| {
            let up_to_high = match high {
                Some(high) => count_up_to(edges, sums, high + shift),
                None => sums[run.end],
            };
            let up_to_low = match low {
                Some(low) => count_up_to(edges, sums, low + shift),
                None => sums[run.start],
            };
            up_to_high - up_to_low
        };
        Some(count_with(-tolerance).max(count_with(*tolerance)))
    }

    /// Whether a run of bins is a range of numbers, rather than one value, null or categories.
    fn is_range(&self, run: &Range<usize>) -> bool {
        let Bins::Quantiles { edges, .. } = self else { return false };
        if run.start == NULL {
            return false;
        }

        let is_one_value = matches!(bounds(edges, run), (Some(low), Some(high)) if low == high.next_down());
        !is_one_value
    }

    /// The name of one of the [runs](Bins::runs), such as `= DE` or `> 5 and <= 8`.
    pub(super) fn label(&self, run: &Range<usize>) -> String {
        if run.start == NULL {
            return "null".to_owned();
        }
        match self {
            Bins::Categories { repeated, .. } => match repeated.get(run.start - 1) {
                Some(category) => format!("= {category}"),
                None => "other".to_owned(),
            },
            Bins::Quantiles { edges, .. } => match bounds(edges, run) {
                (_, Some(value)) if !self.is_range(run) => format!("= {value}"),
                (Some(low), Some(high)) => {
                    format!("{} and {}", lower_bound_label(edges, low), upper_bound_label(edges, high))
                }
                (Some(low), None) => lower_bound_label(edges, low),
                (None, Some(high)) => upper_bound_label(edges, high),
                (None, None) => "other".to_owned(),
            },
        }
    }

    /// The Kolmogorov-Smirnov statistic of the values that are not null. Returns `None` for categories, which
    /// have no order.
    pub(super) fn ks(&self, reference: &[f64], counts: &[f64]) -> Option<f64> {
        match self {
            Bins::Quantiles { .. } => kolmogorov_smirnov(reference.get(NULL + 1..)?, counts.get(NULL + 1..)?),
            Bins::Categories { .. } => None,
        }
    }

    /// The number of rows with a category that the reference lacks, if that is known.
    pub(super) fn unseen(&self, counts: &[f64]) -> Option<f64> {
        match self {
            Bins::Categories { known: Some(_), .. } => counts.last().copied(),
            Bins::Categories { known: None, .. } | Bins::Quantiles { .. } => None,
        }
    }
}

/// The value that has a bin of its own just above this edge, if there is one.
///
/// Such an edge is the float before that value. Labels name the value instead: `< 1`, and not
/// `<= 0.99999994`.
fn tied_after(edges: &[f32], edge: f32) -> Option<&f32> {
    edges.iter().find(|tied| tied.next_down() == edge)
}

fn upper_bound_label(edges: &[f32], edge: f32) -> String {
    match tied_after(edges, edge) {
        Some(tied) => format!("< {tied}"),
        None => format!("<= {edge}"),
    }
}

fn lower_bound_label(edges: &[f32], edge: f32) -> String {
    match tied_after(edges, edge) {
        Some(tied) => format!(">= {tied}"),
        None => format!("> {edge}"),
    }
}

/// The exclusive lower and the inclusive upper edge of a run of bins for numbers, with `None` for an open
/// end.
fn bounds(edges: &[f32], run: &Range<usize>) -> (Option<f32>, Option<f32>) {
    // Bin 0 is null and bin 1 is open below, so `edges[0]` is the lower edge of bin 2.
    let edge_below = |bin: usize| edges.get(bin.checked_sub(2)?).copied();
    (edge_below(run.start), edge_below(run.end))
}

/// Evaluates the prefix sums of the counts at any number, by interpolating within its bin.
fn count_up_to(edges: &[f32], sums: &[f64], number: f32) -> f64 {
    let bin = bin_of_number(edges, number);
    let part_of_bin = match bounds(edges, &(bin..bin + 1)) {
        (Some(low), Some(high)) if (high - low).is_finite() => (number - low) / (high - low),
        // An unbounded bin cannot be interpolated. Its rows are taken to lie further out than the number:
        // below it in the lowest bin, and above it in the highest.
        (_, Some(high)) if high.is_finite() => 1.0,
        _ => 0.0,
    };
    sums[bin] + f64::from(part_of_bin) * (sums[bin + 1] - sums[bin])
}

/// The index of a number's bin. The bins for numbers follow that of null.
fn bin_of_number(edges: &[f32], number: f32) -> usize {
    1 + edges.partition_point(|edge| *edge < number)
}

#[cfg(test)]
mod tests {
    use super::{Observation::*, *};

    fn label(bins: &Bins, value: Observation) -> String {
        let mut counts = vec![0.0; bins.count()];
        counts[bins.index(&value)] = 1.0;
        bins.labels().remove(bins.coarsen(&counts).iter().position(|count| *count == 1.0).unwrap())
    }

    #[test]
    fn a_dominant_value_has_a_bin_of_its_own() {
        let flags: Vec<_> = (0..1_000).map(|row| Number(f32::from(row >= 50))).collect();
        let bins = Bins::fit(flags.iter());
        let values = [Null, Number(0.0), Number(1.0), Number(f32::INFINITY)];
        assert_eq!(values.map(|value| label(&bins, value)), ["null", "< 1", "<= 1", "> 1"]);
    }

    #[test]
    fn a_reference_of_nulls_takes_any_value() {
        let bins = Bins::fit([Null].iter());
        let values = [Null, Number(1.0), Category("a".into())];
        assert_eq!(values.map(|value| label(&bins, value)), ["null", "other", "other"]);
    }

    #[test]
    fn identifiers_are_neither_frequent_nor_unseen() {
        let ids: Vec<_> = (0..=MAX_KNOWN).map(|id| Category(id.to_string())).collect();
        let bins = Bins::fit(ids.iter());
        assert_eq!((bins.count(), bins.unseen(&[1.0; 3])), (3, None));
    }
}
