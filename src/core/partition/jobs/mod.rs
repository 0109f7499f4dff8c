//! The primary's side of [jobs](crate::job): it stores what they have computed off the partition's thread.

pub(super) mod amendment;
pub(super) mod backfill;
pub(super) mod backfill_steps;
pub(super) mod barrier;
pub(super) mod batch;
pub(super) mod forget;
pub(super) mod results;
