//! A summary of the rows of a table that a primary has to come back to.
//!
//! Every replica maintains it with each change. So a new primary knows at once which shards it has to scan,
//! and when, and does not visit the rows before it serves (protocol rules 23 and 24).

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use embergrid_types::Timestamp;

use super::{Record, SHARDS};

/// The bound of a shard in which no row expires.
const NEVER: i64 = i64::MAX;

/// The summary of one table. It changes only under the lock of the shard concerned.
pub(super) struct Summary {
    /// For each shard, a lower bound of the expiry times of its rows. A removal leaves it too low, until a
    /// scan corrects it.
    earliest_expiry: [AtomicI64; SHARDS],
    /// The number of rows that lack a score or its reasons. Only the writer changes it.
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
        if let Some(at) = row.expires_at()
            && at.0 < self.earliest_expiry[shard].load(Relaxed)
        {
            self.earliest_expiry[shard].store(at.0, Relaxed);
        }
        if row.is_incomplete() {
            self.incomplete_rows.store(self.incomplete_rows() + 1, Relaxed);
        }
    }

    /// Counts a row that was removed, or is about to be replaced.
    #[inline]
    pub(super) fn remove(&self, row: &Record) {
        if row.is_incomplete() {
            self.incomplete_rows.store(self.incomplete_rows() - 1, Relaxed);
        }
    }

    /// No row of the shard expires before this time. None if no row of it expires at all.
    pub(super) fn earliest_expiry(&self, shard: usize) -> Option<Timestamp> {
        let at = self.earliest_expiry[shard].load(Relaxed);
        (at != NEVER).then_some(Timestamp(at))
    }

    /// Replaces the bound of a shard by the earliest time that a scan has found.
    pub(super) fn correct(&self, shard: usize, earliest: Option<Timestamp>) {
        self.earliest_expiry[shard].store(earliest.map_or(NEVER, |at| at.0), Relaxed);
    }

    pub(super) fn incomplete_rows(&self) -> u64 {
        self.incomplete_rows.load(Relaxed)
    }
}
