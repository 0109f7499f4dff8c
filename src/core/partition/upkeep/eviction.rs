//! Eviction: a primary removes rows of a cache to free memory on a full node, or to keep the cache within its
//! `max_memory`. Backups get the removals through the log.
//!
//! The [worker](crate::worker) chooses how much is evicted, and in which partitions.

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

/// Rows that one entry removes at most.
const MAX_EVICTED: usize = 256;
/// And bytes, but for its last row: the entry carries the rows to the backups.
const MAX_EVICTED_BYTES: u64 = 256 << 10;
/// An entry removes at most one in so many rows of a cache, or a single one: else those that are often read
/// would go too.
const ROWS_PER_EVICTED: usize = 32;
/// Candidates that are looked at for each row: some are removed already, or in use.
const TRIES: usize = 4;

/// Asks a primary to evict rows.
#[derive(Clone, Copy, Debug)]
pub struct Eviction {
    /// The cache to evict from. By default it is the largest one of the partition.
    pub map: Option<MapId>,
    /// The bytes that are wanted. One eviction may free fewer, or a row more.
    pub bytes: u64,
    /// Rows that were written by this entry or later are spared: the eviction frees memory for them.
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
        let evicted =
            Evicted { rows: victims.len(), bytes: victims.iter().map(|row| row.size() as u64).sum() };
        if !victims.is_empty() {
            let changes = victims.into_iter().map(|old| Change::Evict { map, old }).collect();
            self.log.append(NewEntry { changes, ..NewEntry::default() }, effects);
        }
        evicted
    }

    fn victims(&self, map: MapId, eviction: Eviction) -> Vec<Record> {
        let store = &self.log.state.store;
        let most = store.len(map).div_ceil(ROWS_PER_EVICTED).min(MAX_EVICTED);
        // Replicas receive the chosen rows, so the choice need not be reproducible.
        let first = self.log.next_seq().0.wrapping_mul((MAX_EVICTED * TRIES) as u64);
        let candidates = (0..(most * TRIES) as u64)
            .map_while(|attempt| store.eviction_candidate(map, first.wrapping_add(attempt)))
            .filter_map(|candidate| self.evictable(map, &candidate))
            .filter(|row| row.row_version().0 < eviction.spares_from.0);
        let mut victims: Vec<Record> = Vec::new();
        let mut freed: u64 = 0;
        for row in candidates {
            if victims.iter().all(|victim| victim.key() != row.key()) {
                freed += row.size() as u64;
                victims.push(row);
            }
            if freed >= eviction.bytes.min(MAX_EVICTED_BYTES) || victims.len() == most {
                break;
            }
        }
        victims
    }

    /// The latest version of a row, unless it is removed already or an operation holds its key.
    pub(crate) fn evictable(&self, map: MapId, candidate: &Record) -> Option<Record> {
        let hash = self.log.state.store.hash(candidate.key());
        let is_free = self.table.locks.is_free(MapKeyHash::of(map, hash));
        self.log.latest(map, hash, candidate.key()).filter(|_| is_free)
    }
}
