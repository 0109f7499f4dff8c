//! The rules for the scores, decisions, reasons and lineage of a row. Writes, late scores and jobs share
//! them.

pub(super) mod backfilled;
pub(super) mod canary;
pub(super) mod decisions;
pub(super) mod erased;
pub(super) mod kept;
mod later;
pub(super) mod overwrite;
mod reasons;
pub(super) mod requests;
pub(super) mod unscored;
