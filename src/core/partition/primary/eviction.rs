//! Eviction: a plain map that serves as a cache removes rows for new ones. Backups get ordinary removals.

use embergrid_base::types::{MapId, NodeId};

use super::operations::{Completion, Operations};
use crate::{
    partition::{Change, key_locks::MapKeyHash},
    store::Record,
};

/// Rows that are removed for one write at most. A larger row is refused: to find more would hold up other writes.
const MAX_EVICTED: usize = 256;
/// Candidates that are looked at for each of them: some are removed already, or in use.
const TRIES: usize = 4;

impl Operations<'_> {
    /// Completes a write for which a node has no room by evicting rows that take as many bytes as it adds.
    pub(super) fn evict_for(&self, change: Change, full: NodeId) -> Completion {
        let evicted = change.row().and_then(|(map, old, new)| {
            let new = new?;
            self.victims(map, new.key(), new.size().saturating_sub(old.map_or(0, Record::size)))
        });
        match evicted {
            Some(evicted) => Completion::Evicting(change, evicted),
            None => Completion::refusal(self.log.no_room(full)),
        }
    }

    /// Removals that free so many bytes; none if there are not enough rows for it. The row under `key` stays.
    fn victims(&self, map: MapId, key: &[u8], bytes: usize) -> Option<Vec<Change>> {
        if self.log.state.store.bytes_of(map) < bytes as u64 {
            return None;
        }
        let (mut evicted, mut freed): (Vec<Change>, usize) = (Vec::new(), 0);
        // Replicas are told what was chosen, so it does not matter by what.
        let first = self.log.next_seq().0.wrapping_mul((MAX_EVICTED * TRIES) as u64);
        for attempt in 0..(MAX_EVICTED * TRIES) as u64 {
            if freed >= bytes {
                return Some(evicted);
            }
            let candidate = self.log.state.store.eviction_candidate(map, first.wrapping_add(attempt))?;
            if candidate.key() != key
                && let Some(old) = self.evictable(map, &candidate)
                && !evicted.iter().filter_map(|change| change.row()?.1).any(|row| row.key() == old.key())
            {
                freed += old.size();
                evicted.push(Change::Remove { map, old });
            }
            if evicted.len() == MAX_EVICTED {
                break;
            }
        }
        (freed >= bytes).then_some(evicted)
    }

    /// The latest version of a row, unless it is removed already or an operation holds its key.
    pub(super) fn evictable(&self, map: MapId, candidate: &Record) -> Option<Record> {
        let hash = self.log.state.store.hash(candidate.key());
        let is_free = self.table.locks.is_free(MapKeyHash::of(map, hash));
        self.log.latest(map, hash, candidate.key()).filter(|_| is_free)
    }
}
