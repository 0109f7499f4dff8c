//! Binning: quantile bins for numbers, and the most frequent categories.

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
/// The most categories that have a bin each.
const MAX_REPEATED: usize = 250;
/// The most categories that keep their bins in the PSI.
const FREQUENT: usize = 50;
/// The fewest rows of such a category. A rarer one is among the most frequent by chance, and its regression
/// to the mean passes for drift.
const MIN_FREQUENCY: usize = 10;
/// The most categories that are remembered. Among more, unseen ones are not told from rare ones.
const MAX_KNOWN: usize = 10_000;
/// The lengths of the runs of bins for numbers, beside single bins and tails.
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
    /// Intervals that include their upper edges, and one above the last edge.
    Quantiles {
        edges: Vec<f32>,
        /// A subset of `edges`.
        deciles: Vec<f32>,
        /// See [`edges::is_discrete`].
        is_discrete: bool,
        /// See [`edges::tolerance`].
        tolerance: f32,
    },
    /// A bin for each repeated category, then one for the rare ones, and one for those that the reference
    /// lacks.
    Categories {
        /// Sorted.
        repeated: Vec<String>,
        /// A sorted subset of `repeated`.
        frequent: Vec<String>,
        /// The sorted hashes of all categories, unless there are too many.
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
        let mut counts = Vec::from_iter(counts);
        cold_sort_by_key(&mut counts, |(_, count)| Reverse(*count));
        let most_frequent = |most: usize, min_rows: usize| {
            let top = counts.iter().take(most).filter(|(_, count)| *count >= min_rows);
            let mut names: Vec<String> = top.map(|(it, _)| (*it).to_owned()).collect();
            cold_sort_by(&mut names, String::cmp);
            names
        };
        Bins::Categories {
            repeated: most_frequent(MAX_REPEATED, MIN_REPEATS),
            frequent: most_frequent(FREQUENT, MIN_FREQUENCY),
            known: (known.len() <= MAX_KNOWN).then_some(known),
        }
    }

    /// The number of bins.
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
            (Bins::Quantiles { edges, .. }, Observation::Number(number)) => interval(edges, *number),
            (Bins::Categories { repeated, known, .. }, Observation::Category(category)) => {
                let is_unseen =
                    |known: &Vec<u64>| known.binary_search(&xxh3_64(category.as_bytes())).is_err();
                let other = |_| repeated.len() + usize::from(known.as_ref().is_some_and(is_unseen));
                1 + repeated.binary_search(category).unwrap_or_else(other)
            }
            // A predicted class may be stored in a column of floats.
            (Bins::Categories { .. }, Observation::Number(class)) => {
                self.index(&Observation::Category(class.to_string()))
            }
            // The reference has only nulls.
            (Bins::Quantiles { .. }, Observation::Category(_)) => self.count() - 1,
        }
    }

    /// Merges counts into the coarser bins of the PSI: deciles, or the frequent categories and all others.
    pub(super) fn coarsen(&self, counts: &[f64]) -> Vec<f64> {
        let last = match self {
            Bins::Quantiles { deciles, .. } => deciles.len() + 1,
            Bins::Categories { frequent, .. } => frequent.len() + 1,
        };
        let target = |bin: usize| match self {
            _ if bin == NULL => NULL,
            Bins::Quantiles { edges, deciles, .. } => {
                edges.get(bin - 1).map_or(last, |edge| interval(deciles, *edge))
            }
            Bins::Categories { repeated, frequent, .. } => {
                repeated.get(bin - 1).and_then(|it| frequent.binary_search(it).ok()).map_or(last, |at| at + 1)
            }
        };
        let mut coarse = vec![0.0; last + 1];
        counts.iter().enumerate().for_each(|(bin, count)| coarse[target(bin)] += count);
        coarse
    }

    /// The names of the bins of [`Bins::coarsen`].
    pub(super) fn labels(&self) -> Vec<String> {
        let (named, rest): (Vec<String>, _) = match self {
            Bins::Quantiles { deciles, .. } => {
                let label = |edge: &f32| up_to(deciles, *edge);
                (deciles.iter().map(label).collect(), deciles.last().map(|edge| format!("> {edge}")))
            }
            Bins::Categories { frequent, .. } => {
                (frequent.iter().map(|it| format!("= {it}")).collect(), None)
            }
        };
        ["null".to_owned()]
            .into_iter()
            .chain(named)
            .chain([rest.unwrap_or_else(|| "other".to_owned())])
            .collect()
    }

    /// The runs of bins whose fold change is tested: each bin and, for numbers, the tails and short runs in
    /// between.
    pub(super) fn runs(&self) -> Vec<Run> {
        let end = self.count();
        let mut runs: Vec<_> = (0..end).map(|bin| bin..bin + 1).collect();
        let mut tails = Vec::new();
        match self {
            // Rare and unseen categories count together: the reference has no unseen ones by definition.
            Bins::Categories { .. } => {
                runs.truncate(end - 2);
                runs.push(end - 2..end);
            }
            Bins::Quantiles { .. } => {
                runs.extend(
                    RUN_LENGTHS.iter().flat_map(|length| (1 + length..end).map(move |to| to - length..to)),
                );
                tails.extend((2..end).flat_map(|cut| [1..cut, cut..end]));
            }
        }
        let tests = runs.len();
        let tails = tails.into_iter().map(|bins| Run { bins, tests: TAIL_TESTS });
        runs.into_iter().map(|bins| Run { bins, tests }).chain(tails).collect()
    }

    /// The rows by which a burst may change a run.
    pub(super) fn burst_rows(&self, run: &Range<usize>, kind: VariableKind) -> f64 {
        let is_continuous = run.start != NULL && matches!(self, Bins::Quantiles { is_discrete: false, .. });
        match kind {
            _ if !is_continuous && !self.is_range(run) => BURST_ROWS,
            VariableKind::Score => SCORE_BURST_ROWS,
            _ => RANGE_BURST_ROWS,
        }
    }

    /// The larger count of a range when it is moved down or up by the [tolerance](edges::tolerance); none for
    /// other runs. `sums` are the prefix sums of the counts, which are interpolated within a bin.
    pub(super) fn shifted_count(&self, run: &Range<usize>, sums: &[f64]) -> Option<f64> {
        let Bins::Quantiles { edges, tolerance, .. } = self else { return None };
        let up_to = |number: f32| {
            let bin = interval(edges, number);
            let part = match bounds(edges, &(bin..bin + 1)) {
                (Some(low), Some(high)) if (high - low).is_finite() => (number - low) / (high - low),
                (_, high) => f32::from(high.is_some_and(f32::is_finite)),
            };
            sums[bin] + f64::from(part) * (sums[bin + 1] - sums[bin])
        };
        let (low, high) = bounds(edges, run);
        let count = |shift: f32| {
            high.map_or(sums[run.end], |it| up_to(it + shift))
                - low.map_or(sums[run.start], |it| up_to(it + shift))
        };
        (*tolerance > 0.0 && self.is_range(run)).then(|| count(-tolerance).max(count(*tolerance)))
    }

    /// Whether a run of bins is a range of numbers, rather than one value, null or categories.
    fn is_range(&self, run: &Range<usize>) -> bool {
        let Bins::Quantiles { edges, .. } = self else { return false };
        run.start != NULL && !matches!(bounds(edges, run), (Some(low), Some(high)) if low == high.next_down())
    }

    /// The name of one of the [runs](Bins::runs).
    pub(super) fn label(&self, run: &Range<usize>) -> String {
        let named = match self {
            _ if run.start == NULL => Some("null".to_owned()),
            Bins::Categories { repeated, .. } => repeated.get(run.start - 1).map(|it| format!("= {it}")),
            Bins::Quantiles { edges, .. } => match bounds(edges, run) {
                (_, Some(value)) if !self.is_range(run) => Some(format!("= {value}")),
                (Some(low), Some(high)) => Some(format!("{} and {}", above(edges, low), up_to(edges, high))),
                (Some(low), None) => Some(above(edges, low)),
                (None, high) => high.map(|high| up_to(edges, high)),
            },
        };
        named.unwrap_or_else(|| "other".to_owned())
    }

    /// The Kolmogorov-Smirnov statistic of the values that are not null; `None` for categories, which have no
    /// order.
    pub(super) fn ks(&self, reference: &[f64], counts: &[f64]) -> Option<f64> {
        match self {
            Bins::Quantiles { .. } => kolmogorov_smirnov(reference.get(NULL + 1..)?, counts.get(NULL + 1..)?),
            Bins::Categories { .. } => None,
        }
    }

    /// The number of rows with a category that the reference lacks, if that is known.
    pub(super) fn unseen(&self, counts: &[f64]) -> Option<f64> {
        counts.last().copied().filter(|_| matches!(self, Bins::Categories { known: Some(_), .. }))
    }
}

/// The value with a bin of its own that begins at this edge. Labels name it, rather than the float before it.
fn tied_after(edges: &[f32], edge: f32) -> Option<&f32> {
    edges.iter().find(|tied| tied.next_down() == edge)
}

fn up_to(edges: &[f32], edge: f32) -> String {
    tied_after(edges, edge).map_or(format!("<= {edge}"), |tied| format!("< {tied}"))
}

fn above(edges: &[f32], edge: f32) -> String {
    tied_after(edges, edge).map_or(format!("> {edge}"), |tied| format!(">= {tied}"))
}

/// The exclusive lower and the inclusive upper edge of a run of bins for numbers.
fn bounds(edges: &[f32], run: &Range<usize>) -> (Option<f32>, Option<f32>) {
    let edge_below = |bin: usize| edges.get(bin.checked_sub(2)?).copied();
    (edge_below(run.start), edge_below(run.end))
}

/// The index of a number's bin, which follows that of null.
fn interval(edges: &[f32], number: f32) -> usize {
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
