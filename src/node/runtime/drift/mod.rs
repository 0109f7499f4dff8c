//! Drift monitoring: compares the features, scores and decisions of a binding, which ties a model to a map,
//! with reference data, to detect that their distribution has shifted.
//!
//! Every node samples the writes that it scores ([`monitor`]), and counts decisions and labels ([`shares`]).
//! Reports ([`cluster`]) and [`metrics`] add up the counts of all nodes. A report can also cover [`stored`]
//! rows.

mod cluster;
mod metrics;
mod monitor;
mod shares;
mod stored;
mod subject;

pub(super) use cluster::answer;
pub(super) use metrics::export;
pub(super) use monitor::{Drawn, Monitors, summarize};
pub(super) use shares::ShareMonitors;
pub use subject::DriftSubject;
