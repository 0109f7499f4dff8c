//! The producers of operations: clients, sources and update jobs. Each admits its operations to the
//! [pipeline](super::write), and appends their entries with its own record of progress.

pub(super) mod source;
pub(super) mod source_batch;
pub(super) mod update;
pub(super) mod update_job;
