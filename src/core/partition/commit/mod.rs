//! The primary's end of the log: it appends entries, commits them, and sends the replies that wait for them.
//!
//! Every change at a primary goes through the `log_writer`. An entry is appended at once, but commits only
//! when the other replicas have acknowledged it. The other files keep track of the entries in between:
//!
//! - `uncommitted` has their rows, indexed by a `key_hash`, and the replies that wait for them.
//! - `entities` has the window states of rolling features as they will be after the commit.
//! - `admission` and `charges` count them against the limits of the partition and of each map.
//!
//! `latest` and `positions` build further changes that commit in one entry with a row: the copy of an
//! entity's newest event, and the progress of a source or a job.

pub(super) mod admission;
pub(super) mod charges;
pub(super) mod entities;
pub(super) mod key_hash;
mod label_queues;
mod latest;
pub(super) mod log_writer;
pub(super) mod positions;
pub(super) mod unarchived;
pub(super) mod uncommitted;
