//! The producers of operations: clients, sources and update jobs. Each admits its operations to the
//! [write path](super::write), and appends their entries with its own record of progress.

mod client;
pub(super) mod positions;
mod record_counts;
pub(super) mod source;
pub(super) mod source_batch;
pub(super) mod sweep;
pub(super) mod update;
pub(super) mod update_job;

/// The longest wait of a batch's reply for the delivery of context events, in microseconds. It slows a source
/// or a job to the pace of their targets.
const DELIVERY_WAIT_US: u64 = 1_000_000;
