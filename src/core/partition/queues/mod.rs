//! The queues of the work that a primary has to come back to, such as missing scores and expiring rows. None
//! of them is replicated.
//!
//! `maintenance` holds all queues of a primary, and each other file defines one. They are filled as log
//! entries are appended and committed, in [`commit`](super::commit). [`upkeep`](super::upkeep) does the work,
//! except that [`jobs`](super::jobs) read the `journal`.

mod entity_sweeps;
pub(super) mod expiry_queue;
pub(super) mod incomplete_rows;
pub(super) mod journal;
pub(super) mod maintenance;
pub(super) mod reasons_queue;
mod rescore_queue;
pub(super) mod row_sweeps;
