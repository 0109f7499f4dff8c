//! The histograms of recent rows that drift monitoring compares with a reference. They can be merged, over
//! hours and over nodes.
//!
//! A busy node only samples its writes. A sampled row is counted with a *weight*, the number of rows that it
//! stands for, so the counts are floats.

use serde::{Deserialize, Serialize};

use super::bins::NULL;

/// Rows, counted in the bins of a [`DriftBaseline`](super::DriftBaseline).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DriftSummary {
    /// The sum of the weights of the sampled rows.
    pub(super) rows: f64,
    /// The sum of the squared weights of the sampled rows.
    pub(super) squared_weights: f64,
    /// For each feature or score, the count in each bin. This may be empty if there are no rows.
    pub(super) counts: Vec<Vec<f64>>,
}

/// The nulls of a [`DriftSummary`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NullCounts {
    pub(super) rows: f64,
    /// For each feature or score, the rows in which it is null. This may be empty if there are no rows.
    pub(super) nulls: Vec<f64>,
}

impl DriftSummary {
    /// The number of rows.
    pub fn rows(&self) -> u64 {
        self.rows.round() as u64
    }

    /// The effective sample size (Kish 1965): the number of unweighted rows that would be as precise.
    pub(super) fn effective_rows(&self) -> f64 {
        self.rows * self.rows / self.squared_weights
    }

    pub(super) fn merge(&mut self, other: &DriftSummary) {
        self.squared_weights += other.squared_weights;
        self.rows += other.rows;

        self.counts.resize(self.counts.len().max(other.counts.len()), Vec::new());
        for (sums, counts) in self.counts.iter_mut().zip(&other.counts) {
            add(sums, counts);
        }
    }

    pub(super) fn nulls(&self) -> NullCounts {
        NullCounts { rows: self.rows, nulls: self.counts.iter().map(|counts| nulls(counts)).collect() }
    }
}

impl NullCounts {
    pub(super) fn merge(&mut self, other: &NullCounts) {
        self.rows += other.rows;
        add(&mut self.nulls, &other.nulls);
    }
}

/// The count in the bin for null.
pub(super) fn nulls(counts: &[f64]) -> f64 {
    counts.get(NULL).copied().unwrap_or_default()
}

/// Adds counts element by element. `sums` grows if it is shorter, as it is before the first rows.
fn add(sums: &mut Vec<f64>, counts: &[f64]) {
    sums.resize(sums.len().max(counts.len()), 0.0);
    for (sum, count) in sums.iter_mut().zip(counts) {
        *sum += count;
    }
}
