//! The end of an operation, for each [`Issuer`](super::policy::Issuer): a `client`, a `source`, an `update`
//! job or a `recall`.
//!
//! Each appends the operation's changes together with its own record of progress: the client's answer, the
//! source's last applied offset, the job's last key or the queue without the applied label. So no failover
//! can keep the changes and lose that record.
//!
//! The running batches of sources and jobs are kept here too, because the stages read them. `sweep` and
//! `record_counts` are parts of a source's batch. New operations are admitted by the
//! [`producers`](crate::partition::producers).

mod client;
pub(crate) mod recall;
mod record_counts;
pub(crate) mod source;
pub(crate) mod sweep;
pub(crate) mod update;

/// The longest wait of a batch's reply for the delivery of context events, in microseconds. It slows a source
/// or a job to the pace of their targets.
pub(crate) const DELIVERY_WAIT_US: u64 = 1_000_000;
