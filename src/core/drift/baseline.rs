//! A binding's view of a reference: counts rows in its bins, and compares the counts.

use std::collections::BTreeSet;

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

/// The least effective size of a raked reference for a PSI. Sampling noise then adds about 9 / 200 to it.
const MIN_RAKED_ROWS: f64 = 200.0;

/// The reference histograms of a binding's features and score columns.
#[derive(Debug)]
pub struct DriftBaseline {
    rows: usize,
    variables: Vec<Variable>,
    /// The features that are periodic functions of time. A day of them is never like a reference of weeks.
    time_only: BTreeSet<String>,
}

#[derive(Debug)]
struct Variable {
    kind: VariableKind,
    name: String,
    /// Its index among the observations of a row.
    at: usize,
    reference: ReferenceHistogram,
}

impl DriftBaseline {
    /// Selects the histograms for a binding that was compiled for `schema`; `None` if the reference has too
    /// few rows.
    pub fn new(
        reference: &Reference,
        binding: &Compiled,
        schema: &Schema,
        periodicity: &Periodicity,
    ) -> Option<Self> {
        // Several inputs may read one feature.
        let mut seen = BTreeSet::new();
        let features = binding.feature_names().enumerate().map(|(at, name)| {
            (VariableKind::Feature, name, reference.features.get(at).filter(|_| seen.insert(name)))
        });
        let scores = binding.outputs.iter().map(|plan| {
            (VariableKind::Score, schema.columns()[plan.column].name.as_str(), reference.output(plan))
        });
        let variables = features.chain(scores).enumerate().filter_map(|(at, (kind, name, histogram))| {
            Some(Variable { kind, name: name.to_owned(), at, reference: histogram?.clone() })
        });
        (reference.rows >= MIN_ROWS).then(|| DriftBaseline {
            rows: reference.rows,
            variables: variables.collect(),
            time_only: binding.periodic_features(periodicity),
        })
    }

    /// The number of rows of the reference.
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// The features that are periodic functions of time. Only their nulls are compared.
    pub fn time_only(&self) -> &BTreeSet<String> {
        &self.time_only
    }

    /// Counts rows that the binding has [observed](Compiled::observe), each `weight` times.
    pub fn summarize(&self, rows: impl IntoIterator<Item = Vec<Observation>>, weight: f64) -> DriftSummary {
        let counts =
            self.variables.iter().map(|variable| vec![0.0; variable.reference.bins.count()]).collect();
        let mut summary = DriftSummary { counts, ..DriftSummary::default() };
        for row in rows {
            summary.rows += weight;
            summary.squared_weights += weight * weight;
            for (variable, counts) in self.variables.iter().zip(&mut summary.counts) {
                counts[variable.reference.bins.index(row.get(variable.at).unwrap_or(&Observation::Null))] +=
                    weight;
            }
        }
        summary
    }

    /// The drift of each variable. A figure that would rest on fewer than 1,000 rows is left out.
    pub fn compare(&self, DriftTraffic { summary, recent }: &DriftTraffic) -> Vec<VariableDrift> {
        let is_enough = |rows: f64| rows.round() >= MIN_ROWS as f64;
        let share = |count: f64, rows: f64| is_enough(rows).then(|| count / rows);
        let weights = is_enough(summary.rows).then(|| self.calendar_weights(summary)).flatten();
        let compare = |(at, variable @ Variable { kind, name, reference, .. }): (usize, &Variable)| {
            let counts = summary.counts.get(at).map_or(&[][..], Vec::as_slice);
            let raked = weights
                .as_ref()
                .filter(|_| *kind == VariableKind::Score)
                .map(|it| reference.weighted_counts(it));
            let expected = raked.as_ref().unwrap_or(&reference.counts);
            let bins = occupied_bins(&reference.bins, expected, counts);
            let is_compared = is_enough(summary.rows) && !self.is_time_only(variable);
            let has_distances = is_compared && expected.iter().sum::<f64>() >= MIN_RAKED_ROWS;
            let largest =
                is_compared.then(|| variable.largest_change(expected, counts, summary.effective_rows()));
            let (factor, changed) = largest.flatten().unzip();
            VariableDrift {
                name: name.clone(),
                kind: *kind,
                psi: has_distances.then(|| psi(bins.iter().map(|bin| (bin.reference_rows, bin.rows)))),
                ks: reference.bins.ks(expected, counts).filter(|_| has_distances),
                fold_change: is_compared.then(|| factor.unwrap_or(1.0)),
                changed,
                null_ratio: share(nulls(counts), summary.rows),
                recent_null_ratio: recent.nulls.get(at).and_then(|nulls| share(*nulls, recent.rows)),
                reference_null_ratio: nulls(&reference.counts) / self.rows as f64,
                unseen_ratio: reference.bins.unseen(counts).and_then(|unseen| share(unseen, summary.rows)),
                bins,
            }
        };
        self.variables.iter().enumerate().map(compare).collect()
    }

    fn is_time_only(&self, variable: &Variable) -> bool {
        variable.kind == VariableKind::Feature && self.time_only.contains(&variable.name)
    }

    /// The weights that give the reference the hours and days of these rows; none if no feature is periodic.
    fn calendar_weights(&self, summary: &DriftSummary) -> Option<Vec<f64>> {
        let periodic = self.variables.iter().zip(&summary.counts).filter(|(it, _)| self.is_time_only(it));
        raking::weights(&Vec::from_iter(periodic.map(|(it, counts)| (&it.reference, counts.as_slice()))))
    }
}

impl Variable {
    /// The largest significant fold change, and its values.
    fn largest_change(
        &self,
        expected: &[f64],
        counts: &[f64],
        effective_rows: f64,
    ) -> Option<(f64, ChangedRange)> {
        let bins = &self.reference.bins;
        let expected = prefix_sums(expected);
        let counts = prefix_sums(counts);
        let changes = bins.runs().into_iter().filter_map(|Run { bins: run, tests }| {
            let proportion = |sums: &[f64], rows: f64| {
                Some(Proportion { hits: (sums.get(run.end)? - sums[run.start]) / sums.last()? * rows, rows })
            };
            let before = proportion(&expected, *expected.last()?)?;
            let now = proportion(&counts, effective_rows)?;
            let burst_rows = bins.burst_rows(&run, self.kind);
            let factor = Some(fold_change(before, now, tests, burst_rows)).filter(|it| *it > 1.0)?;
            let (sums, larger) =
                if before.share() < now.share() { (&expected, now) } else { (&counts, before) };
            // Only the part of a feature's change counts that a small shift of all values leaves unexplained.
            let shifted = bins
                .shifted_count(&run, sums)
                .filter(|rows| self.kind == VariableKind::Feature && *rows > 0.0);
            let unexplained =
                shifted.zip(sums.last()).map_or(factor, |(rows, all)| larger.share() * all / rows);
            (unexplained > 1.0).then_some((factor.min(unexplained), run, before, now))
        });
        // Among runs with the same rows, the shortest names them best.
        let (factor, run, before, now) =
            changes.max_by(|a, b| a.0.total_cmp(&b.0).then(b.1.len().cmp(&a.1.len())))?;
        Some((
            factor,
            ChangedRange { label: bins.label(&run), share: now.share(), reference_share: before.share() },
        ))
    }
}

/// The sums of the first 0, 1, 2, .. counts.
fn prefix_sums(counts: &[f64]) -> Vec<f64> {
    let sums = counts.iter().scan(0.0, |sum, count| {
        *sum += count;
        Some(*sum)
    });
    [0.0].into_iter().chain(sums).collect()
}

/// The bins of the PSI. One that is empty on both sides is left out: with smoothing, it would measure the
/// sizes of the samples.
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
