//! The rules for the scores, decisions, reasons and lineage of a row. Writes, late scores and jobs share
//! them.
//!
//! A *binding* scores the rows of a map with a model, and stores the *scores* in columns of the row. Its
//! rules may also give the row a *decision*, and it may store *reasons*, the features that have moved a score
//! most. The row's *lineage* records which binding and model version each score comes from.
//!
//! - `requests` tracks the scores of a row while they are computed, and `canary` chooses the revision that
//!   computes them.
//! - `decisions` and `reasons` add those to a scored row.
//! - `overwrite` finds the inputs that a write changes, and `kept` the scores and decisions that survive it.
//! - `later` follows a change through the scores that were computed from other scores.
//! - `backfilled` and `erased` adjust the scores of a row whose inputs a job changes.
//! - `feedback` selects the scores that windows count, and keeps jobs from replacing them.
//! - `unscored` tells a client why a score is null.

pub(super) mod backfilled;
pub(super) mod canary;
pub(super) mod decisions;
pub(super) mod erased;
mod feedback;
pub(super) mod kept;
mod later;
pub(super) mod overwrite;
mod reasons;
pub(super) mod requests;
pub(super) mod unscored;
