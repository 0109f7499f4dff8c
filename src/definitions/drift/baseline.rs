//! A binding's view of a reference: counts rows in its bins, and compares the counts.

use std::collections::BTreeSet;

use super::{
    DriftSummary, DriftTraffic, MIN_ROWS, Reference, reference::ReferenceHistogram, statistics::psi,
    summary::nulls,
};
use crate::binding::{Compiled, Observation};
use embergrid_base::{
    report::drift::{DriftBin, VariableDrift, VariableKind},
    row::Schema,
};

/// The reference histograms of a binding's features and score columns.
#[derive(Debug)]
pub struct DriftBaseline {
    rows: usize,
    variables: Vec<Variable>,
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
    pub fn new(reference: &Reference, binding: &Compiled, schema: &Schema) -> Option<Self> {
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
        (reference.rows >= MIN_ROWS)
            .then(|| DriftBaseline { rows: reference.rows, variables: variables.collect() })
    }

    /// The number of rows of the reference.
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Counts rows that the binding has [observed](Compiled::observe), each `weight` times.
    pub fn summarize(&self, rows: impl IntoIterator<Item = Vec<Observation>>, weight: f64) -> DriftSummary {
        let counts =
            self.variables.iter().map(|variable| vec![0.0; variable.reference.bins.count()]).collect();
        let mut summary = DriftSummary { rows: 0.0, counts };
        for row in rows {
            summary.rows += weight;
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
        let compare = |(at, Variable { kind, name, reference, .. }): (usize, &Variable)| {
            let counts = summary.counts.get(at).map_or(&[][..], Vec::as_slice);
            let bins = occupied_bins(reference, counts);
            VariableDrift {
                name: name.clone(),
                kind: *kind,
                psi: is_enough(summary.rows)
                    .then(|| psi(bins.iter().map(|bin| (bin.reference_rows, bin.rows)))),
                ks: reference.bins.ks(&reference.counts, counts).filter(|_| is_enough(summary.rows)),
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

/// The bins of the PSI. One that is empty on both sides is left out: with smoothing, it would measure the sizes of the samples.
fn occupied_bins(
    ReferenceHistogram { bins, counts: expected }: &ReferenceHistogram,
    counts: &[f64],
) -> Vec<DriftBin> {
    let all = bins.labels().into_iter().zip(bins.coarsen(expected)).zip(bins.coarsen(counts));
    let all = all.map(|((label, reference_rows), rows)| DriftBin { label, reference_rows, rows });
    all.filter(|bin| bin.reference_rows + bin.rows > 0.0).collect()
}
