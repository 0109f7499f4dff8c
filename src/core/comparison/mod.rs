//! PURE: paired comparison of two revisions of a binding, which scores and decides the rows of a map with a
//! model and rules.
//!
//! Before a new revision of a binding serves writes, its owner wants to know what it would change. So both
//! *sides*, the *baseline* and the *candidate*, are run on the same rows, and their scores and decisions are
//! compared row by row. A *shadow* does that on live writes, and a *backtest* on stored rows.
//!
//! A [`Pairing`] names both sides. The runtime runs their models, and adds the results to a [`Summary`].
//! Summaries add up over batches, minutes and nodes, and become one [report](Pairing::report). A shadow keeps
//! them in a [`Timeline`]. A [`Backtest`] selects the stored rows, and for a label that is a condition also
//! keeps their scores and labels in a [`Sample`].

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

/// `sum / count`, or `None` if the count is 0.
fn mean(sum: f64, count: u64) -> Option<f64> {
    (count > 0).then(|| sum / count as f64)
}
