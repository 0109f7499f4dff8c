//! A summary of the background work that the rows of one table need: when they expire, and how many lack a
//! score.
//!
//! Only the primary does that work, but every replica maintains the summary with each change. So a replica
//! that takes over can serve at once, without visiting its rows first. The summary tells it which shards it
//! has to scan, and when (protocol rules 23 and 24).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use embergrid_types::Timestamp;

use super::{Record, SHARDS};

/// The bound of a shard in which no row expires.
const NEVER: i64 = i64::MAX;

/// The summary of one table. It changes only under the lock of the shard concerned, and only the store's
/// single writer changes the count. So plain loads and stores are enough.
pub(super) struct Summary {
    /// For each shard, a lower bound of the expiry times of its rows, in milliseconds since the Unix epoch.
    /// Removing the earliest row leaves the bound too low, until a scan corrects it.
    earliest_expiry: [AtomicI64; SHARDS],
    /// The number of rows that lack a score or its reasons, the features that have moved it most.
    incomplete_rows: AtomicU64,
}

impl Default for Summary {
    fn default() -> Self {
        Summary {
            earliest_expiry: [const { AtomicI64::new(NEVER) }; SHARDS],
            incomplete_rows: AtomicU64::new(0),
        }
    }
}

impl Summary {
    /// Counts a row that was stored in a shard.
    #[inline]
    pub(super) fn add(&self, shard: usize, row: &Record) {
        if let Some(expiry) = row.expires_at()
            && expiry.0 < self.earliest_expiry[shard].load(Relaxed)
        {
            self.earliest_expiry[shard].store(expiry.0, Relaxed);
        }
        if row.is_incomplete() {
            self.incomplete_rows.store(self.incomplete_rows() + 1, Relaxed);
        }
    }

    /// Stops counting a row that was removed, or is about to be replaced.
    #[inline]
    pub(super) fn remove(&self, row: &Record) {
        if row.is_incomplete() {
            self.incomplete_rows.store(self.incomplete_rows() - 1, Relaxed);
        }
    }

    /// Returns a time before which no row of the shard expires, or `None` if none of its rows expires at all.
    pub(super) fn earliest_expiry(&self, shard: usize) -> Option<Timestamp> {
        let bound = self.earliest_expiry[shard].load(Relaxed);
        (bound != NEVER).then_some(Timestamp(bound))
    }

    /// Replaces the bound of a shard by the earliest time that a scan has found.
    pub(super) fn correct(&self, shard: usize, earliest: Option<Timestamp>) {
        self.earliest_expiry[shard].store(earliest.map_or(NEVER, |expiry| expiry.0), Relaxed);
    }

    pub(super) fn incomplete_rows(&self) -> u64 {
        self.incomplete_rows.load(Relaxed)
    }
}
