//! Jobs over stored rows: the work that they compute off the partition's thread, and the steps by which the primary stores it.

pub(super) mod amend;
pub(super) mod amend_steps;
pub(super) mod backfill;
pub(super) mod backfill_steps;
pub(super) mod batch;
pub(super) mod forget;
pub(super) mod results;
