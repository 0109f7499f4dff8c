//! The primary's side of [jobs](crate::job).
//!
//! A job reads stored rows and computes its results off the partition's thread, while writes go on. It hands
//! the results to the primary in batches, and the primary checks that they still apply before it stores them.
//!
//! `results` takes every batch, and passes it to the file for its kind: `barrier` waits for a condition,
//! `amendment` changes rows, `swap` replaces rebuilt window states, `forget` and `erase` remove data,
//! `recall` brings archived rows back, and `restore` stores the records of a backup, which `renumber` and
//! `erase_saved` may have to adapt first.
//! `archive` serves the archiver of a map, which works like a job that never ends.

mod amendment;
mod archive;
mod barrier;
mod erase;
pub(super) mod erase_saved;
mod forget;
mod recall;
pub(super) mod renumber;
pub(super) mod restore;
mod results;
mod swap;
