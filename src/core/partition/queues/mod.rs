//! The work that a primary has to come back to. None of it is replicated.
//!
//! `maintenance` holds all queues of a primary, and each other file defines one. Appended and committed
//! entries fill them, in [`commit`](super::commit). [`upkeep`](super::upkeep) works them off, except for the
//! `journal`, which [`jobs`](super::jobs) read.

mod entity_sweeps;
pub(super) mod expiry_queue;
pub(super) mod incomplete_rows;
pub(super) mod journal;
pub(super) mod maintenance;
pub(super) mod reasons_queue;
mod rescore_queue;
pub(super) mod row_sweeps;
