//! The paired counts of one outcome in a step of a rollout.
//!
//! A rollout decides the same rows by the stable revision and by a candidate. For each outcome of the rules,
//! such as `block`, its guards compare how often the two revisions give it.

use serde::{Deserialize, Serialize};

/// The quantile of the normal distribution for a two-sided interval of 95 %.
const Z: f64 = 1.959_963_984_540_054;

/// The numbers of rows that get an outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutcomeCounts {
    /// The rows that get it from both revisions.
    pub kept: u64,
    /// The rows that get it only from the stable revision.
    pub lost: u64,
    /// The rows that get it only from the candidate.
    pub gained: u64,
}

impl OutcomeCounts {
    pub(super) fn merge(&mut self, other: OutcomeCounts) {
        self.kept += other.kept;
        self.lost += other.lost;
        self.gained += other.gained;
    }

    /// The rows of the stable revision, and those of the candidate.
    pub(super) fn totals(self) -> [u64; 2] {
        [self.kept + self.lost, self.kept + self.gained]
    }

    /// Whether the 95 % interval of the ratio of the totals lies between `1 / limit` and `limit`.
    ///
    /// It is the Wald interval for the logarithm of a ratio of paired proportions. One discordant row is
    /// added, or a single row on which the revisions agree would prove them equal.
    pub(super) fn is_surely_within(self, limit: f64) -> bool {
        let [stable, candidate] = self.totals().map(|rows| rows as f64);
        let variance = (self.lost + self.gained + 1) as f64 / (stable * candidate);
        let log_ratio = (candidate / stable).ln();
        variance.is_finite() && log_ratio.abs() + Z * variance.sqrt() <= limit.ln()
    }
}
