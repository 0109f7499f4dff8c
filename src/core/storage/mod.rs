//! PURE: a node's write-ahead log and snapshots (protocol rules 37 to 39, 45 and 96), over a [`Disk`] that
//! the caller provides.
//!
//! A node has one log for all its partitions, in files called *segments*. The records of one partition form a
//! *chain*: each names the one before. A chain begins with an empty replica or continues a snapshot, so
//! recovery takes a prefix of it and ignores every other record. To serve a subscriber or a new replica, a
//! chain is followed backwards, which reads nothing of other partitions.
//!
//! Beside the segments, there is at most one snapshot for each partition, a *manifest* that lists the files,
//! and a *watermark* that records how far the log is synced.
//!
//! - [`Recovery`] reads the files when the node starts, and yields the [`Storage`];
//! - a [`Journal`] appends what one worker has to log, in the worker's tick;
//! - the other methods of [`Storage`] wait for the disk, and belong on threads of their own.
//!
//! Architecture invariants:
//! - Nothing but the watermark is overwritten. Every start begins a new segment; snapshots and the manifest
//!   are replaced by renaming.
//! - The manifest names every file that recovery needs, and the watermark the end of the log. So recovery
//!   notices a file that is missing, truncated or an old copy.
//! - A failed sync is never retried: the system may have dropped the pages. Nothing is acknowledged after it.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

mod chain;
mod disk;
mod journal;
mod log;
mod manifest;
mod options;
mod purge;
mod record;
mod recovery;
mod redo;
mod repair;
mod retained;
mod segment;
mod snapshots;
mod state;
mod upkeep;
mod watermark;

pub use disk::{Disk, File, Space};
pub use journal::Journal;
pub use options::Options;
pub use purge::PurgeProgress;
pub use recovery::Recovery;
pub use redo::RecoveredState;
pub use snapshots::Task;
pub use state::Storage;
