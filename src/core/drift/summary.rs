//! Mergeable counts. They are floats, because a sampled row counts for all rows that it stands for.

use serde::{Deserialize, Serialize};

use super::bins::NULL;

/// Rows, counted in the bins of a [`DriftBaseline`](super::DriftBaseline).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DriftSummary {
    pub(super) rows: f64,
    /// The sum of the squared weights of the sampled rows.
    pub(super) squared_weights: f64,
    /// By variable and bin; may be empty without rows.
    pub(super) counts: Vec<Vec<f64>>,
}

/// The nulls of a [`DriftSummary`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NullCounts {
    pub(super) rows: f64,
    /// By variable; may be empty without rows.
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
        self.counts.iter_mut().zip(&other.counts).for_each(|(sums, counts)| add(sums, counts));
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

fn add(sums: &mut Vec<f64>, counts: &[f64]) {
    sums.resize(sums.len().max(counts.len()), 0.0);
    sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
}
