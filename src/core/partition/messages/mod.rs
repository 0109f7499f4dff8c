//! The data that enters and leaves a replica.
//!
//! An `input` goes in, and each `effect` comes out. The other files define what those carry:
//!
//! - between the replicas of a partition: `frame`; to the control group: `proposal`;
//! - between the primaries of different partitions: `exchange`;
//! - from sources: `source_batch`; from jobs: `job_batch`, with `amendment`, `barrier` and `rebuild`; back to
//!   both: `reply`;
//! - to and from entry processors: `invocation`.

pub(super) mod amendment;
pub(super) mod archive;
pub(super) mod barrier;
pub(super) mod effect;
pub(super) mod exchange;
pub(super) mod frame;
pub(super) mod input;
pub(super) mod invocation;
pub(super) mod job_batch;
pub(super) mod proposal;
pub(super) mod rebuild;
pub(super) mod recall;
pub(super) mod reply;
pub(super) mod source_batch;
