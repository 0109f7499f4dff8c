//! Eviction: a primary removes rows of a cache to free memory on a full node, or to keep the cache within its
//! `max_memory`. A cache is a map whose rows may be evicted.
//!
//! The [worker](crate::worker) chooses how much is evicted, and in which partitions. This file chooses the
//! rows, by sampling: the store proposes random candidates, and prefers those that are seldom read. One log
//! entry removes them, so backups evict the same rows.

use embergrid_types::{MapId, Seq};

use crate::{
    partition::{
        commit::{key_hash::MapKeyHash, log_writer::NewEntry},
        messages::effect::Effect,
        replica::entry::Change,
        write::WritePath,
    },
    store::Record,
};

/// The most rows that one log entry removes.
const MAX_EVICTED: usize = 256;
/// The bytes of rows at which an entry is full, because it carries the rows to the backups.
const MAX_EVICTED_BYTES: u64 = 256 << 10;
/// An entry removes at most one in this many rows of a cache, rounded up. Otherwise the rows that are often
/// read would go too.
const ROWS_PER_EVICTED: usize = 32;
/// The candidates that are drawn for each row to evict, since some are removed already, or in use.
const TRIES: usize = 4;

/// Asks a primary to evict rows.
#[derive(Clone, Copy, Debug)]
pub struct Eviction {
    /// The cache to evict from. By default it is the largest one of the partition.
    pub map: Option<MapId>,
    /// The bytes to free. One eviction may free fewer, or exceed them by its last row.
    pub bytes: u64,
    /// Rows that were written by this entry or later are spared, because the eviction is to free memory for
    /// those very rows.
    pub spares_from: Seq,
}

/// The result of an [`Eviction`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Evicted {
    /// The number of rows.
    pub rows: usize,
    /// Their bytes.
    pub bytes: u64,
}

impl WritePath<'_> {
    /// Removes rows that are seldom read from a cache of the partition.
    pub(crate) fn evict(&mut self, eviction: Eviction, effects: &mut Vec<Effect>) -> Evicted {
        let store = &self.log.state.store;
        let caches =
            self.view.caches.iter().copied().filter(|map| eviction.map.is_none_or(|only| only == *map));
        let Some(map) = caches.max_by_key(|map| store.bytes_of(*map)) else {
            return Evicted::default();
        };

        let victims = self.victims(map, eviction);
        let bytes = victims.iter().map(|row| row.size() as u64).sum();
        let evicted = Evicted { rows: victims.len(), bytes };

        if !victims.is_empty() {
            let changes = victims.into_iter().map(|old| Change::Evict { map, old }).collect();
            self.log.append(NewEntry { changes, ..NewEntry::default() }, effects);
        }
        evicted
    }

    /// Chooses the rows of a cache that the next log entry removes.
    fn victims(&self, map: MapId, eviction: Eviction) -> Vec<Record> {
        let store = &self.log.state.store;
        let max_rows = store.len(map).div_ceil(ROWS_PER_EVICTED).min(MAX_EVICTED);
        let wanted_bytes = eviction.bytes.min(MAX_EVICTED_BYTES);

        // The seq of the next entry gives each eviction its own range of numbers to draw candidates with.
        // Replicas receive the chosen rows, so they need not be able to reproduce the choice.
        let seed = self.log.next_seq().0.wrapping_mul((MAX_EVICTED * TRIES) as u64);

        let mut victims: Vec<Record> = Vec::new();
        let mut freed_bytes: u64 = 0;
        for attempt in 0..(max_rows * TRIES) as u64 {
            let Some(candidate) = store.eviction_candidate(map, seed.wrapping_add(attempt)) else { break };
            let Some(row) = self.evictable(map, &candidate) else { continue };
            if row.row_version().0 >= eviction.spares_from.0 {
                continue;
            }

            // The same row may be drawn twice.
            if victims.iter().all(|victim| victim.key() != row.key()) {
                freed_bytes += row.size() as u64;
                victims.push(row);
            }
            if freed_bytes >= wanted_bytes || victims.len() == max_rows {
                break;
            }
        }
        victims
    }

    /// The latest version of a committed row, including uncommitted changes. `None` if it is removed already,
    /// or an operation holds the lock of its key.
    pub(crate) fn evictable(&self, map: MapId, candidate: &Record) -> Option<Record> {
        let hash = self.log.state.store.hash(candidate.key());
        if !self.table.locks.is_free(MapKeyHash::of(map, hash)) {
            return None;
        }
        self.log.latest(map, hash, candidate.key())
    }
}
