//! PURE: paired comparison of two revisions of a binding.
//!
//! A [`Pairing`] names both sides: the baseline and the candidate. The runtime runs their models on the same
//! rows, and adds the results to a [`Summary`]. Summaries add up over batches, minutes and nodes, and become
//! one [report](Pairing::report). A shadow keeps them in a [`Timeline`]. A [`Backtest`] selects stored rows,
//! and also keeps their scores and labels in a [`Sample`].

mod backtest;
mod changed_rows;
mod evidence;
mod histogram;
mod metrics;
mod pairing;
mod quality;
mod report;
mod sample;
mod summary;
#[cfg(test)]
mod tests;
mod timeline;

pub use backtest::Backtest;
pub use pairing::{Case, Contender, Evaluated, Pairing};
pub use sample::{MAX_SAMPLE_ROWS, Point, Sample};
pub use summary::{Summary, Traffic};
pub use timeline::Timeline;

/// The names of the sides, in the order of every array of two in this module.
const SIDES: [&str; 2] = ["baseline", "candidate"];

/// `sum / count`; none if the count is 0.
fn mean(sum: f64, count: u64) -> Option<f64> {
    (count > 0).then(|| sum / count as f64)
}
