//! Binning: quantile bins for numbers, and the most frequent categories.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::statistics::kolmogorov_smirnov;
use crate::binding::Observation;
use embergrid_base::types::{cold_sort_by, cold_sort_by_key};

/// The index of the bin for null.
pub(super) const NULL: usize = 0;
/// The most categories that have a bin each.
const FREQUENT: usize = 50;
/// The fewest rows of such a category. A rarer one is among the most frequent by chance, and its regression to the mean passes for drift.
const MIN_FREQUENCY: u64 = 10;
/// The most categories that are remembered. Among more, unseen ones are not told from rare ones.
const MAX_KNOWN: usize = 10_000;

/// The bins of one feature or score. The first is [`NULL`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Bins {
    /// Intervals that include their upper edges, and one above the last edge.
    Quantiles {
        percentiles: Vec<f32>,
        /// A subset of `percentiles`.
        deciles: Vec<f32>,
    },
    /// A bin for each frequent category, then one for the rare ones, and one for those that the reference lacks.
    Categories {
        /// Sorted.
        frequent: Vec<String>,
        /// The sorted hashes of all categories, unless there are too many.
        known: Option<Vec<u64>>,
    },
}

impl Bins {
    /// Chooses the bins for the values of a reference.
    pub(super) fn fit<'a>(values: impl Iterator<Item = &'a Observation>) -> Bins {
        let (mut numbers, mut categories) = (Vec::new(), BTreeMap::<&str, u64>::new());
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
        let tenth = numbers.len().div_ceil(10).max(2);
        Bins::Quantiles { percentiles: edges(&numbers, 100, 2), deciles: edges(&numbers, 10, tenth) }
    }

    fn of_categories(counts: BTreeMap<&str, u64>) -> Bins {
        let mut known: Vec<u64> = counts.keys().map(|category| xxh3_64(category.as_bytes())).collect();
        known.sort_unstable();
        let mut counts = Vec::from_iter(counts);
        counts.retain(|(_, count)| *count >= MIN_FREQUENCY);
        cold_sort_by_key(&mut counts, |(_, count)| Reverse(*count));
        let mut frequent: Vec<String> =
            counts.iter().take(FREQUENT).map(|(it, _)| (*it).to_owned()).collect();
        cold_sort_by(&mut frequent, String::cmp);
        Bins::Categories { frequent, known: (known.len() <= MAX_KNOWN).then_some(known) }
    }

    /// The number of bins.
    pub(super) fn count(&self) -> usize {
        match self {
            Bins::Quantiles { percentiles, .. } => percentiles.len() + 2,
            Bins::Categories { frequent, .. } => frequent.len() + 3,
        }
    }

    /// The index of a value's bin.
    pub(super) fn index(&self, value: &Observation) -> usize {
        match (self, value) {
            (_, Observation::Null) => NULL,
            (Bins::Quantiles { percentiles, .. }, Observation::Number(number)) => {
                interval(percentiles, *number)
            }
            (Bins::Categories { frequent, known }, Observation::Category(category)) => {
                let is_unseen =
                    |known: &Vec<u64>| known.binary_search(&xxh3_64(category.as_bytes())).is_err();
                let other = |_| frequent.len() + usize::from(known.as_ref().is_some_and(is_unseen));
                1 + frequent.binary_search(category).unwrap_or_else(other)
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
            Bins::Quantiles { percentiles, deciles } if bin != NULL => {
                percentiles.get(bin - 1).map_or(last, |edge| interval(deciles, *edge))
            }
            _ => bin.min(last),
        };
        let mut coarse = vec![0.0; last + 1];
        counts.iter().enumerate().for_each(|(bin, count)| coarse[target(bin)] += count);
        coarse
    }

    /// The names of the bins of [`Bins::coarsen`].
    pub(super) fn labels(&self) -> Vec<String> {
        let (named, rest): (Vec<String>, _) = match self {
            Bins::Quantiles { deciles, .. } => {
                let label = |edge: &f32| match deciles.iter().find(|tied| tied.next_down() == *edge) {
                    Some(tied) => format!("< {tied}"),
                    None => format!("<= {edge}"),
                };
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

    /// The Kolmogorov-Smirnov statistic of the values that are not null; `None` for categories, which have no order.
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

/// The index of a number's bin, which follows that of null.
fn interval(edges: &[f32], number: f32) -> usize {
    1 + edges.partition_point(|edge| *edge < number)
}

/// The distinct quantiles that cut sorted numbers into `parts`, by the inverse of the empirical distribution function.
///
/// A quantile that occurs `ties` times or more gets a bin of its own. Otherwise a flag that is 1 in 95 % of the rows would have all
/// its deciles at 1, and could turn 0 unnoticed.
fn edges(sorted: &[f32], parts: usize, ties: usize) -> Vec<f32> {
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
