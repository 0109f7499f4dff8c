//! The path of a write.

pub(super) mod context;
pub(super) mod enrichment;
pub(super) mod events;
pub(super) mod features;
pub(super) mod invocation;
pub(super) mod key_locks;
pub(super) mod operation;
pub(super) mod operations;
pub(super) mod predecessors;
pub(super) mod process;
pub(super) mod requests;
pub(super) mod scoring;
