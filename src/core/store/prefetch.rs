//! Software prefetch for a batch of lookups.
//!
//! A lookup waits for memory several times: for the slot in the table, for the handle, for the bytes of the row. A
//! CPU can wait for many addresses at once, but it does not look past the locks and atomic counters between two
//! operations. So a caller that has many operations prefetches all their rows first: it takes all locks, then reads all
//! slots, then all rows.

use embergrid_base::types::MapId;
use smallvec::SmallVec;

use super::{
    KeyHash, Reader, Record,
    table::{Shard, ShardGuard},
};

/// The best size of a batch: about as many cache misses as a CPU can have outstanding.
pub const PREFETCH_BATCH: usize = 16;

/// Holds the shard of a row that is being prefetched. Drop it before anything is written.
pub struct PrefetchGuard<'a> {
    shard: ShardGuard<'a>,
    hash: KeyHash,
}

impl<'a> PrefetchGuard<'a> {
    pub(super) fn new(shard: ShardGuard<'a>, hash: KeyHash) -> Self {
        PrefetchGuard { shard, hash }
    }

    /// Prefetches the rows of these guards, a batch at a time.
    pub(crate) fn load_all(guards: impl Iterator<Item = Self>) {
        let mut guards = guards.peekable();
        while guards.peek().is_some() {
            let batch: SmallVec<[Self; PREFETCH_BATCH]> = guards.by_ref().take(PREFETCH_BATCH).collect();
            let records: SmallVec<[&Record; PREFETCH_BATCH]> = batch.iter().filter_map(Self::row).collect();
            Record::prefetch(&records);
        }
    }

    /// The row with this hash. It is very likely the right one, but its key was not compared.
    fn row(&self) -> Option<&Record> {
        let shard: &Shard = &self.shard;
        shard.get(self.hash.0, |_| true).map(|(record, _)| record)
    }
}

/// Prefetches rows that are about to be read. Rows whose shards are locked by a writer are skipped: that
/// costs time and nothing else.
pub fn prefetch(rows: &[(&Reader, MapId, &[u8])]) {
    for rows in rows.chunks(PREFETCH_BATCH) {
        // Recursive, because two rows may be of one partition.
        let tables: SmallVec<[_; PREFETCH_BATCH]> =
            rows.iter().map(|(reader, ..)| reader.shared.tables.try_read_recursive()).collect();
        PrefetchGuard::load_all(rows.iter().zip(&tables).filter_map(|((reader, map, key), tables)| {
            tables.as_ref()?.get(map)?.prefetch(reader.shared.seed.hash(key))
        }));
    }
}
