//! A binding's view of a reference: counts rows in its bins, and compares the counts.

use std::collections::BTreeSet;

use super::{
    DriftSummary, DriftTraffic, MIN_ROWS, Reference,
    bins::Run,
    fold_change::{Proportion, fold_change},
    reference::ReferenceHistogram,
    statistics::psi,
    summary::nulls,
};
use crate::binding::{Compiled, Observation};
use embergrid_base::{
    report::drift::{ChangedRange, DriftBin, VariableDrift, VariableKind},
    row::Schema,
};

/// The reference histograms of a binding's features and score columns.
#[derive(Debug)]
pub struct DriftBaseline {
    rows: usize,
    variables: Vec<Variable>,
    /// The features that follow from the event time alone. A day of them is never like a reference of weeks.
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
    /// Selects the histograms for a binding that was compiled for `schema`; `None` if the reference has too few rows.
    /// `time_columns` follow from the event time alone.
    pub fn new(
        reference: &Reference,
        binding: &Compiled,
        schema: &Schema,
        time_columns: &[usize],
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
            time_only: binding.features_reading_only(time_columns),
        })
    }

    /// The number of rows of the reference.
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// The features that follow from the event time alone. Only their nulls are compared.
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
        let compare = |(at, variable @ Variable { kind, name, reference, .. }): (usize, &Variable)| {
            let counts = summary.counts.get(at).map_or(&[][..], Vec::as_slice);
            let bins = occupied_bins(reference, counts);
            let is_time_only = *kind == VariableKind::Feature && self.time_only.contains(name);
            let is_compared = is_enough(summary.rows) && !is_time_only;
            let largest = is_compared.then(|| variable.largest_change(counts, summary.effective_rows()));
            let (factor, changed) = largest.flatten().unzip();
            VariableDrift {
                name: name.clone(),
                kind: *kind,
                psi: is_compared.then(|| psi(bins.iter().map(|bin| (bin.reference_rows, bin.rows)))),
                ks: reference.bins.ks(&reference.counts, counts).filter(|_| is_compared),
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
}

impl Variable {
    /// The largest significant fold change, and its values.
    fn largest_change(&self, counts: &[f64], effective_rows: f64) -> Option<(f64, ChangedRange)> {
        let ReferenceHistogram { bins, counts: expected } = &self.reference;
        let (expected, counts) = (prefix_sums(expected), prefix_sums(counts));
        let changes = bins.runs(self.kind).into_iter().filter_map(|Run { bins: run, tests }| {
            let proportion = |sums: &[f64], rows: f64| {
                Some(Proportion { hits: (sums.get(run.end)? - sums[run.start]) / sums.last()? * rows, rows })
            };
            let (before, now) =
                (proportion(&expected, *expected.last()?)?, proportion(&counts, effective_rows)?);
            // Ordinary traffic empties ranges of a feature: the youngest cards of the reference grow older.
            let is_ordinary =
                self.kind == VariableKind::Feature && now.share() < before.share() && bins.is_range(&run);
            let factor = fold_change(before, now, tests);
            (factor > 1.0 && !is_ordinary).then_some((factor, run, before, now))
        });
        let (factor, run, before, now) = changes.max_by(|a, b| a.0.total_cmp(&b.0))?;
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

/// The bins of the PSI. One that is empty on both sides is left out: with smoothing, it would measure the sizes of the samples.
fn occupied_bins(
    ReferenceHistogram { bins, counts: expected }: &ReferenceHistogram,
    counts: &[f64],
) -> Vec<DriftBin> {
    let all = bins.labels().into_iter().zip(bins.coarsen(expected)).zip(bins.coarsen(counts));
    let all = all.map(|((label, reference_rows), rows)| DriftBin { label, reference_rows, rows });
    all.filter(|bin| bin.reference_rows + bin.rows > 0.0).collect()
}

#[cfg(test)]
mod tests {
    use super::{Observation::*, VariableKind::*, *};
    use embergrid_base::report::drift::MAJOR_FOLD_CHANGE;

    /// Maps a uniform number from 0 to 1 to a value.
    type Distribution = fn(f32) -> Observation;

    /// 10,000 rows, of which `hits` are rare.
    fn mixture([common, rare]: [Distribution; 2], hits: u16) -> Vec<Observation> {
        let uniform = |rows: u16| (0..rows).map(move |row| (f32::from(row) + 0.5) / f32::from(rows));
        uniform(10_000 - hits).map(common).chain(uniform(hits).map(rare)).collect()
    }

    fn drift(kind: VariableKind, values: [Distribution; 2], hits: [u16; 2], weight: f64) -> VariableDrift {
        let reference = ReferenceHistogram::fit(mixture(values, hits[0]).iter(), kind);
        let variables = vec![Variable { kind, name: "x".into(), at: 0, reference }];
        let baseline = DriftBaseline { rows: 10_000, variables, time_only: BTreeSet::new() };
        let summary =
            baseline.summarize(mixture(values, hits[1]).into_iter().map(|value| vec![value]), weight);
        baseline.compare(&DriftTraffic { summary, ..DriftTraffic::default() }).remove(0)
    }

    #[test]
    fn rare_values_that_grow_tenfold_or_vanish_have_a_major_fold_change() {
        let cases: [(VariableKind, [Distribution; 2], &str); 8] = [
            (Score, [|u| Number(u * 0.8), |u| Number(0.8 + u * 0.2)], "> 0."),
            (Score, [|u| Number(0.2 + u * 0.8), |u| Number(u * 0.2)], "<= 0."),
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
}
