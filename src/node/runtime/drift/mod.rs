//! Drift monitoring: every node samples the writes that it scores, and counts decisions and labels. Reports
//! and metrics add up the nodes.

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
