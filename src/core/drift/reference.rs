//! Reference data: the distributions that a model version is expected to meet. It is stored as a blob beside
//! the model's file.

use std::sync::Arc;

use embergrid_base::row::Kind;
use embergrid_catalog::ModelVersion;
use serde::{Deserialize, Serialize};

use super::{Background, bins::Bins};
use crate::binding::{Compiled, Observation, OutputPlan};

/// The fewest rows on each side of a comparison. With fewer, sampling noise passes for drift.
pub const MIN_ROWS: usize = 1_000;
/// The most elements of a model's outputs that have histograms.
const MAX_OUTPUTS: usize = 256;

/// The histograms of a model version's features and outputs.
#[derive(Debug, Serialize, Deserialize)]
pub struct Reference {
    /// The number of rows that they count.
    pub rows: usize,
    /// Rows for explanations. A reference that is taken from a map has none.
    pub background: Option<Arc<Background>>,
    /// In the model's order.
    pub(super) features: Vec<ReferenceHistogram>,
    outputs: Vec<(Element, ReferenceHistogram)>,
}

/// The output, the index in it, and whether the score is its complement.
type Element = (usize, usize, bool);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ReferenceHistogram {
    pub(super) bins: Bins,
    pub(super) counts: Vec<f64>,
    /// The bin of each row, for raking. Only a binding knows which features follow the calendar.
    pub(super) row_bins: Arc<[u16]>,
}

impl ReferenceHistogram {
    pub(super) fn fit<'a>(values: impl Iterator<Item = &'a Observation> + Clone) -> Self {
        let bins = Bins::fit(values.clone());
        let mut counts = vec![0.0; bins.count()];
        let row_bins: Arc<[u16]> = values.map(|value| bins.index(value) as u16).collect();
        row_bins.iter().for_each(|bin| counts[usize::from(*bin)] += 1.0);
        ReferenceHistogram { bins, counts, row_bins }
    }

    /// The counts, given a weight for each row.
    pub(super) fn weighted_counts(&self, weights: &[f64]) -> Vec<f64> {
        let mut counts = vec![0.0; self.counts.len()];
        self.row_bins.iter().zip(weights).for_each(|(bin, weight)| counts[usize::from(*bin)] += weight);
        counts
    }
}

impl Reference {
    /// The scores that a reference covers: whatever a binding may store, among the first 256 elements of the
    /// outputs.
    pub fn outputs_of(model: &ModelVersion) -> Vec<OutputPlan> {
        let with_complement = |plan: OutputPlan| {
            let negative_class = model.outputs[plan.output].negative_class.as_ref();
            [plan].into_iter().chain(negative_class.map(|_| OutputPlan { is_complement: true, ..plan }))
        };
        OutputPlan::all(model).into_iter().take(MAX_OUTPUTS).flat_map(with_complement).collect()
    }

    /// Chooses the bins for rows that the binding has [observed](Compiled::observe), and counts them.
    pub fn fit(binding: &Compiled, rows: &[Vec<Observation>], background: Option<Background>) -> Self {
        let features = binding.feature_names().count();
        let histogram = |at: usize| ReferenceHistogram::fit(rows.iter().filter_map(move |row| row.get(at)));
        Reference {
            rows: rows.len(),
            background: background.map(Arc::new),
            features: (0..features).map(histogram).collect(),
            outputs: binding.outputs.iter().map(element).zip((features..).map(histogram)).collect(),
        }
    }

    /// The histogram of a score. A vector has none.
    pub(super) fn output(&self, plan: &OutputPlan) -> Option<&ReferenceHistogram> {
        let found = self.outputs.iter().find(|(of, _)| *of == element(plan));
        found.filter(|_| !matches!(plan.kind, Kind::Vector(_))).map(|(_, histogram)| histogram)
    }
}

fn element(plan: &OutputPlan) -> Element {
    (plan.output, plan.element, plan.is_complement)
}
