//! Measures how far recent writes have drifted from the reference data of a model. A *binding* ties that
//! model to a map, and its features and scores are the *variables* that are compared.
//!
//! [`DriftBaseline::summarize`] counts recent rows in the bins of the reference's histograms, and
//! [`DriftBaseline::compare`] computes the figures of each variable from both sets of counts:
//!
//! - The population stability index (PSI) and the Kolmogorov-Smirnov statistic show a shift of many rows.
//! - The *fold change* shows a rare value or range that grows or vanishes. It is the largest factor by which
//!   the share of some adjacent bins has changed significantly.
//! - The shares of nulls and of unseen categories show a broken input.
//!
//! A feature such as the weekday is *periodic*: one day of it never resembles a reference of several weeks,
//! and neither do the scores that depend on it. So such a feature is not compared itself. Instead, the
//! reference is *raked* for the scores: its rows are weighted until the periodic features are distributed as
//! in the recent rows.

use std::{collections::BTreeSet, ops::Range};

use embergrid_api::report::drift::{ChangedRange, DriftBin, VariableDrift, VariableKind};
use embergrid_base::row::Schema;
use embergrid_definitions::expr::Periodicity;

use super::{
    DriftSummary, DriftTraffic, MIN_ROWS, Reference,
    bins::{Bins, Run},
    fold_change::{Proportion, fold_change},
    raking,
    reference::ReferenceHistogram,
    statistics::psi,
    summary::nulls,
};
use crate::binding::{Compiled, Observation};

/// The smallest effective size of a raked reference for which the PSI is computed. Sampling noise then adds
/// about 9 / 200 to it.
const MIN_RAKED_ROWS: f64 = 200.0;

/// The reference histograms of a binding's features and score columns.
#[derive(Debug)]
pub struct DriftBaseline {
    /// The number of rows of the reference.
    rows: usize,
    variables: Vec<Variable>,
    /// The names of the features that are periodic functions of time.
    time_only: BTreeSet<String>,
}

/// A feature or a score column.
#[derive(Debug)]
struct Variable {
    kind: VariableKind,
    name: String,
    /// Its index among the [observations](Compiled::observe) of a row.
    at: usize,
    reference: ReferenceHistogram,
}

impl DriftBaseline {
    /// Selects the histograms for a binding that was compiled for `schema`. Returns `None` if the reference
    /// has too few rows.
    pub fn new(
        reference: &Reference,
        binding: &Compiled,
        schema: &Schema,
        periodicity: &Periodicity,
    ) -> Option<Self> {
        if reference.rows < MIN_ROWS {
            return None;
        }

        // Several inputs of a model may read the same feature, which is reported only once.
        let mut variables = Vec::new();
        let mut seen = BTreeSet::new();
        for (index, (name, histogram)) in binding.feature_names().zip(&reference.features).enumerate() {
            if seen.insert(name) {
                variables.push(Variable {
                    kind: VariableKind::Feature,
                    name: name.to_owned(),
                    at: index,
                    reference: histogram.clone(),
                });
            }
        }

        // Among the observations of a row, the scores follow the features.
        let first_score = binding.feature_names().count();
        for (index, plan) in binding.outputs.iter().enumerate() {
            let Some(histogram) = reference.output(plan) else { continue };
            variables.push(Variable {
                kind: VariableKind::Score,
                name: schema.columns()[plan.column].name.clone(),
                at: first_score + index,
                reference: histogram.clone(),
            });
        }

        let time_only = binding.periodic_features(periodicity);
        Some(DriftBaseline { rows: reference.rows, variables, time_only })
    }

    /// The number of rows of the reference.
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// The features that are periodic functions of time. Only their nulls are compared.
    pub fn time_only(&self) -> &BTreeSet<String> {
        &self.time_only
    }

    /// Counts rows that the binding has [observed](Compiled::observe). They may be a sample, in which each
    /// row stands for `weight` rows.
    pub fn summarize(&self, rows: impl IntoIterator<Item = Vec<Observation>>, weight: f64) -> DriftSummary {
        let counts =
            self.variables.iter().map(|variable| vec![0.0; variable.reference.bins.count()]).collect();
        let mut summary = DriftSummary { counts, ..DriftSummary::default() };

        for row in rows {
            summary.rows += weight;
            summary.squared_weights += weight * weight;
            for (variable, counts) in self.variables.iter().zip(&mut summary.counts) {
                let value = row.get(variable.at).unwrap_or(&Observation::Null);
                counts[variable.reference.bins.index(value)] += weight;
            }
        }
        summary
    }

    /// The drift of each variable. A figure that would rest on fewer than 1,000 rows is left out.
    pub fn compare(&self, traffic: &DriftTraffic) -> Vec<VariableDrift> {
        let summary = &traffic.summary;
        let weights = if is_enough(summary.rows) { self.calendar_weights(summary) } else { None };
        (0..self.variables.len())
            .map(|index| self.compare_variable(index, traffic, weights.as_deref()))
            .collect()
    }

    /// The drift of the variable with this index. `weights` are the
    /// [calendar weights](Self::calendar_weights) of the reference's rows.
    fn compare_variable(
        &self,
        index: usize,
        traffic: &DriftTraffic,
        weights: Option<&[f64]>,
    ) -> VariableDrift {
        let DriftTraffic { summary, recent } = traffic;
        let variable = &self.variables[index];
        let reference = &variable.reference;
        let counts = summary.counts.get(index).map_or(&[][..], Vec::as_slice);

        // Only scores are compared with the raked reference.
        let raked = match weights {
            Some(weights) if variable.kind == VariableKind::Score => Some(reference.weighted_counts(weights)),
            _ => None,
        };
        let expected = raked.as_ref().unwrap_or(&reference.counts);

        let mut drift = VariableDrift {
            name: variable.name.clone(),
            kind: variable.kind,
            psi: None,
            ks: None,
            fold_change: None,
            changed: None,
            null_ratio: share(nulls(counts), summary.rows),
            recent_null_ratio: recent.nulls.get(index).and_then(|nulls| share(*nulls, recent.rows)),
            reference_null_ratio: nulls(&reference.counts) / self.rows as f64,
            unseen_ratio: reference.bins.unseen(counts).and_then(|unseen| share(unseen, summary.rows)),
            bins: occupied_bins(&reference.bins, expected, counts),
        };
        if !is_enough(summary.rows) || self.is_time_only(variable) {
            return drift;
        }

        if expected.iter().sum::<f64>() >= MIN_RAKED_ROWS {
            drift.psi = Some(psi(drift.bins.iter().map(|bin| (bin.reference_rows, bin.rows))));
            drift.ks = reference.bins.ks(expected, counts);
        }

        match variable.largest_change(expected, counts, summary.effective_rows()) {
            Some(change) => {
                drift.fold_change = Some(change.factor);
                drift.changed = Some(ChangedRange {
                    label: reference.bins.label(&change.bins),
                    share: change.now.share(),
                    reference_share: change.before.share(),
                });
            }
            None => drift.fold_change = Some(1.0),
        }
        drift
    }

    fn is_time_only(&self, variable: &Variable) -> bool {
        variable.kind == VariableKind::Feature && self.time_only.contains(&variable.name)
    }

    /// Rakes the reference: returns a weight for each of its rows, such that it has the hours and days of the
    /// rows in `summary`. Returns `None` if no feature is periodic.
    fn calendar_weights(&self, summary: &DriftSummary) -> Option<Vec<f64>> {
        let mut margins = Vec::new();
        for (variable, counts) in self.variables.iter().zip(&summary.counts) {
            if self.is_time_only(variable) {
                margins.push((&variable.reference, counts.as_slice()));
            }
        }
        raking::weights(&margins)
    }
}

/// A significant change in the share of a run of adjacent bins.
struct Change {
    /// The fold change, which is above 1.
    factor: f64,
    bins: Range<usize>,
    /// The share in the reference.
    before: Proportion,
    /// The share in the recent rows.
    now: Proportion,
}

impl Variable {
    /// The largest significant change from the `expected` count of each bin to its `counts`, which are as
    /// precise as `effective_rows` unweighted rows.
    fn largest_change(&self, expected: &[f64], counts: &[f64], effective_rows: f64) -> Option<Change> {
        let expected_sums = prefix_sums(expected);
        let count_sums = prefix_sums(counts);
        let runs = self.reference.bins.runs().into_iter();
        let changes = runs.filter_map(|run| self.change_in(run, &expected_sums, &count_sums, effective_rows));

        // Runs that differ only in empty bins have the same factor. The shortest of them names the rows best.
        changes.max_by(|a, b| a.factor.total_cmp(&b.factor).then(b.bins.len().cmp(&a.bins.len())))
    }

    /// Tests one run of bins, given the prefix sums of the counts of both sides.
    fn change_in(
        &self,
        run: Run,
        expected_sums: &[f64],
        count_sums: &[f64],
        effective_rows: f64,
    ) -> Option<Change> {
        let bins = &self.reference.bins;
        let before = proportion(expected_sums, &run.bins, *expected_sums.last()?)?;
        let now = proportion(count_sums, &run.bins, effective_rows)?;
        let mut factor = fold_change(before, now, run.tests, bins.burst_rows(&run.bins, self.kind));
        let is_significant = factor > 1.0;
        if !is_significant {
            return None;
        }

        // A feature such as an age grows every day, which empties its lower tail and fills the upper one.
        // That is no rare event. So the side with the smaller share is counted again in a slightly shifted
        // range, and the factor is capped at the change that remains after that shift.
        let has_grown = before.share() < now.share();
        let smaller_sums = if has_grown { expected_sums } else { count_sums };
        let larger_share = if has_grown { now.share() } else { before.share() };
        if self.kind == VariableKind::Feature
            && let Some(shifted_rows) = bins.shifted_count(&run.bins, smaller_sums)
            && shifted_rows > 0.0
        {
            let all_rows = *smaller_sums.last()?;
            let unexplained = larger_share * all_rows / shifted_rows;
            let is_change_left = unexplained > 1.0;
            if !is_change_left {
                return None;
            }
            factor = factor.min(unexplained);
        }

        Some(Change { factor, bins: run.bins, before, now })
    }
}

/// Whether a figure may rest on this weighted number of rows.
fn is_enough(rows: f64) -> bool {
    rows.round() >= MIN_ROWS as f64
}

/// `count / rows`, or `None` if there are too few rows.
fn share(count: f64, rows: f64) -> Option<f64> {
    is_enough(rows).then(|| count / rows)
}

/// The share of a run of bins, given the prefix sums of their counts, scaled to a sample of `rows`.
fn proportion(sums: &[f64], bins: &Range<usize>, rows: f64) -> Option<Proportion> {
    let count = sums.get(bins.end)? - sums[bins.start];
    let total = sums.last()?;
    Some(Proportion { hits: count / total * rows, rows })
}

/// The sums of the first 0, 1, 2, .. counts.
fn prefix_sums(counts: &[f64]) -> Vec<f64> {
    let mut sums = Vec::with_capacity(counts.len() + 1);
    let mut sum: f64 = 0.0;
    sums.push(sum);
    for count in counts {
        sum += count;
        sums.push(sum);
    }
    sums
}

/// The coarse bins over which the PSI is computed.
///
/// A bin that is empty on both sides is left out. The PSI adds half a row to each bin, so such a bin would
/// only measure the difference between the sizes of the samples.
fn occupied_bins(bins: &Bins, expected: &[f64], counts: &[f64]) -> Vec<DriftBin> {
    let all = bins.labels().into_iter().zip(bins.coarsen(expected)).zip(bins.coarsen(counts));
    let all = all.map(|((label, reference_rows), rows)| DriftBin { label, reference_rows, rows });
    all.filter(|bin| bin.reference_rows + bin.rows > 0.0).collect()
}

#[cfg(test)]
mod tests {
    use embergrid_api::report::drift::MAJOR_FOLD_CHANGE;

    use super::{Observation::*, VariableKind::*, *};

    /// Maps a uniform number from 0 to 1 to a value.
    type Distribution = fn(f32) -> Observation;

    /// 10,000 rows, of which `hits` are rare.
    fn mixture([common, rare]: [Distribution; 2], hits: u16) -> Vec<Observation> {
        let uniform = |rows: u16| (0..rows).map(move |row| (f32::from(row) + 0.5) / f32::from(rows));
        uniform(10_000 - hits).map(common).chain(uniform(hits).map(rare)).collect()
    }

    fn drift(kind: VariableKind, values: [Distribution; 2], hits: [u16; 2], weight: f64) -> VariableDrift {
        let reference = ReferenceHistogram::fit(mixture(values, hits[0]).iter());
        let variables = vec![Variable { kind, name: "x".into(), at: 0, reference }];
        let baseline = DriftBaseline { rows: 10_000, variables, time_only: BTreeSet::new() };
        let summary =
            baseline.summarize(mixture(values, hits[1]).into_iter().map(|value| vec![value]), weight);
        baseline.compare(&DriftTraffic { summary, ..DriftTraffic::default() }).remove(0)
    }

    #[test]
    fn rare_values_that_grow_tenfold_or_vanish_have_a_major_fold_change() {
        let cases: [(VariableKind, [Distribution; 2], &str); 8] = [
            (Score, [|u| Number(u * 0.8), |u| Number(0.8 + u * 0.2)], ">"),
            (Score, [|u| Number(0.2 + u * 0.8), |u| Number(u * 0.2)], "<"),
            (Score, [|u| Number(u * 0.1 + u.round() * 0.9), |u| Number(0.4 + u * 0.2)], " and "),
            (Feature, [|_| Number(0.0), |_| Number(1.0)], "= 1"),
            (Feature, [|u| Number((u * 20.0).floor() * 2.0), |_| Number(7.0)], "= 7"),
            (Feature, [|u| Number(u * 97.0), |_| Number(9.99)], "= 9.99"),
            (Feature, [|u| Category(format!("{:.0}", u * 80.0)), |_| Category("KP".into())], "= KP"),
            (Feature, [Number, |_| Null], "null"),
        ];

        for (kind, values, label) in cases {
            for hits in [[50, 500], [10, 100], [50, 0]] {
                let VariableDrift { fold_change, changed, .. } = drift(kind, values, hits, 1.0);
                assert!(fold_change > Some(MAJOR_FOLD_CHANGE), "{label} {hits:?}: {fold_change:?}");
                assert!(changed.as_ref().unwrap().label.contains(label), "{label} {hits:?}: {changed:?}");
            }
            assert_eq!(drift(kind, values, [50, 70], 1.0).fold_change, Some(1.0), "{label}");
        }
    }

    #[test]
    fn the_weight_of_a_sampled_row_is_no_evidence() {
        assert_eq!(drift(Feature, [Number, |_| Null], [5, 0], 1_000.0).fold_change, Some(1.0));
    }

    #[test]
    fn scores_are_compared_with_those_of_the_same_days() {
        // Each day has scores of its own, up to day 6, the last of the reference.
        let day = |day: u8, declines: u16| {
            let score = move |row| f32::from(row < declines) + f32::from(day.min(6)) / 100.0;
            (0..2_000).map(move |row| [day.into(), f32::from(day > 4), score(row)].map(Number).to_vec())
        };

        let week: Vec<_> = (0..7).flat_map(|at| day(at, 10)).collect();
        let variables =
            [(0, Feature, "day"), (1, Feature, "weekend"), (2, Score, "risk")].map(|(at, kind, name)| {
                let reference = ReferenceHistogram::fit(week.iter().map(|row| &row[at]));
                Variable { kind, name: name.into(), at, reference }
            });
        let time_only = ["day".into(), "weekend".into()].into();
        let baseline = DriftBaseline { rows: week.len(), variables: variables.into(), time_only };

        for (first, declines, expected) in [(0, 10, 1.0), (4, 10, 1.0), (7, 10, 1.0), (4, 100, 10.0)] {
            let summary = baseline.summarize(day(first, declines).chain(day(first + 1, declines)), 1.0);
            let score = baseline.compare(&DriftTraffic { summary, ..DriftTraffic::default() }).remove(2);
            assert_eq!(score.fold_change.map(f64::round), Some(expected), "{score:?}");
            assert!(score.psi.unwrap() < 0.01 || declines > 10, "{score:?}");
        }
    }

    #[test]
    fn rare_ranges_of_a_feature_drift() {
        let common: Distribution = |u| Number(1.0 + u * 199.0);
        let cases: [([Distribution; 2], [u16; 2]); 6] = [
            ([common, |u| Number(5_000.0 + u * 4_000.0)], [20, 200]),
            ([common, |u| Number(5_000.0 + u * 4_000.0)], [50, 0]),
            ([common, |_| Number(-999.0)], [0, 300]),
            ([common, |_| Number(-1.0)], [0, 300]),
            ([|u| Number(u + u.round() * 9.0), |u| Number(4.0 + u)], [50, 0]),
            ([|_| Number(0.0), |_| Number(1.0)], [30, 0]),
        ];

        for (values, hits) in cases {
            let drift = drift(Feature, values, hits, 1.0);
            assert!(drift.fold_change > Some(MAJOR_FOLD_CHANGE), "{hits:?}: {drift:?}");
        }
    }

    #[test]
    fn ages_that_grow_by_a_month_are_no_rare_event() {
        let ages: [Distribution; 2] = [|u| Number(u * 1_000.0), |u| Number(30.0 + u * 1_000.0)];
        assert!(drift(Feature, ages, [0, 10_000], 1.0).fold_change.unwrap() < 1.1);
    }
}
