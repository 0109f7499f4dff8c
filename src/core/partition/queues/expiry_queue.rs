//! The expiry queue, from which a primary learns which rows expire next (protocol rule 24). Every committed
//! row with an expiry time is offered to it, and `upkeep::expiration` takes out the rows that are due.
//!
//! A queue of all rows would take more memory than small rows themselves, and a new primary would have to
//! visit every row to build it. So each shard of a map queues only its earliest rows, about a sixteenth of
//! them, and remembers its *horizon*: the earliest expiry time that it has left out. When partition time (the
//! time of day that the log's entries carry) reaches the horizon, one scan of the shard queues the next
//! sixteenth. A row is thus visited about sixteen times in its life, and a shard in which nothing is due is
//! never visited.
//!
//! Invariant: every committed row that expires before its shard's horizon is in the queue. An empty queue
//! satisfies it with the store's lower bound of the expiry times as the horizon, and that is how a new
//! primary begins.
//!
//! Deletion is lazy: an item stays when its row is removed or gets another time, and is skipped when it is
//! due.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

use embergrid_types::{MapId, Timestamp};

use crate::store::{KeyHash, SHARDS, Writer};

/// A shard queues one in this many of its rows, and up to twice as many before it trims its queue. An item
/// takes 16 bytes, so the queue costs at most two bytes for each row.
const ROWS_PER_ITEM: usize = 16;
/// A small shard queues this many rows, so that it is not scanned for each of them.
const MIN_ITEMS: usize = 16;

/// One item of the queue. It names its row by the hash, because a key may be long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Due {
    pub(crate) at: Timestamp,
    pub(crate) hash: KeyHash,
}

/// The earliest rows of one shard.
#[derive(Debug, Default)]
struct ShardQueue {
    items: BinaryHeap<Reverse<Due>>,
    /// Rows that expire at this time or later may be missing. None if all rows with an expiry are queued.
    horizon: Option<Timestamp>,
    /// The number of items after the last trim.
    trimmed_len: usize,
}

impl ShardQueue {
    /// The time at which the next row or the next scan is due, whichever is earlier.
    fn next(&self) -> Option<Timestamp> {
        let first = self.items.peek().map(|Reverse(due)| due.at);
        first.into_iter().chain(self.horizon).min()
    }

    /// Replaces the queue by the earliest of these items, and lowers the horizon to the first one that is
    /// left out.
    ///
    /// All items that are due are kept besides, so the horizon stays in the future. Otherwise the next scan
    /// would follow at once, and find the same rows again while their `Expire` entries wait for their commit.
    fn keep_earliest(&mut self, mut items: Vec<Reverse<Due>>, rows_of_map: usize, now: Timestamp) {
        let due = items.iter().filter(|Reverse(item)| item.at <= now).count();
        let kept = due + (rows_of_map / SHARDS / ROWS_PER_ITEM).max(MIN_ITEMS);

        if kept < items.len() {
            let (_, Reverse(left_out), _) = items.select_nth_unstable_by_key(kept, |Reverse(item)| *item);
            self.horizon = Some(self.horizon.map_or(left_out.at, |horizon| horizon.min(left_out.at)));
            items.truncate(kept);
        }

        items.shrink_to_fit();
        self.trimmed_len = items.len();
        self.items = items.into();
    }
}

/// The queues of all shards of a partition that have rows with an expiry.
#[derive(Debug, Default)]
pub(crate) struct ExpiryQueue {
    /// The queues by map and shard index.
    shards: BTreeMap<(MapId, usize), ShardQueue>,
    /// The earliest time of all shards. It is cached, because every tick asks for it.
    next: Option<Timestamp>,
}

impl ExpiryQueue {
    /// The queue for the committed rows of a store. It begins with the horizons alone, and visits no row.
    pub(crate) fn of(store: &Writer) -> Self {
        let mut queue = ExpiryQueue::default();

        // Hidden tables are left out. The window states of entities in them have expiry times too, but a
        // sweep of their own drops them. The rows of an archived map are expired by its archiver.
        for map in store.tables().filter(|id| *id < MapId::HIDDEN && !store.is_archived(*id)) {
            for shard in 0..SHARDS {
                let horizon = store.earliest_expiry(map, shard);
                if horizon.is_some() {
                    queue.shards.insert((map, shard), ShardQueue { horizon, ..ShardQueue::default() });
                }
            }
        }

        queue.update_next();
        queue
    }

    /// Adds a committed row, unless a later scan will find it in time.
    pub(crate) fn push(&mut self, map: MapId, due: Due, store: &Writer, now: Timestamp) {
        let shard = self.shards.entry((map, due.hash.shard())).or_default();
        if shard.horizon.is_some_and(|horizon| due.at >= horizon) {
            return;
        }

        // Rows that come in descending order of their times would all be queued, so the queue is trimmed
        // whenever it has doubled.
        if shard.items.len() >= 2 * shard.trimmed_len.max(MIN_ITEMS) {
            let items = std::mem::take(&mut shard.items).into_vec();
            shard.keep_earliest(items, store.len(map), now);
        }

        shard.items.push(Reverse(due));
        self.next = Some(self.next.map_or(due.at, |next| next.min(due.at)));
    }

    /// Removes the rows of dropped maps.
    pub(crate) fn keep_maps(&mut self, is_kept: impl Fn(MapId) -> bool) {
        self.shards.retain(|(map, _), _| is_kept(*map));
        self.update_next();
    }

    /// Takes up to `limit` queued rows that are due at `now`, in the order of their times.
    pub(crate) fn take_due(&mut self, now: Timestamp, limit: usize) -> Vec<(MapId, Due)> {
        let mut taken = Vec::new();
        for ((map, _), shard) in &mut self.shards {
            while taken.len() < limit
                && let Some(&Reverse(due)) = shard.items.peek()
                && due.at <= now
            {
                shard.items.pop();
                taken.push((*map, due));
            }
        }

        self.update_next();
        taken.sort_unstable_by_key(|(map, due)| (due.at, *map, due.hash));
        taken
    }

    /// Scans the shard with the earliest horizon, and queues its next rows. Returns the number of rows that
    /// it has visited, or `None` if no horizon has been reached.
    pub(crate) fn scan_next(&mut self, store: &Writer, now: Timestamp) -> Option<usize> {
        let reached =
            self.shards.iter_mut().filter(|(_, shard)| shard.horizon.is_some_and(|horizon| horizon <= now));
        let (&(map, index), shard) = reached.min_by_key(|(_, shard)| shard.horizon)?;

        let mut items = Vec::new();
        let visited = store.scan_shard(map, index, |row| {
            if let Some(at) = row.expires_at() {
                items.push(Reverse(Due { at, hash: store.hash(row.key()) }));
            }
        });
        shard.horizon = None;
        shard.keep_earliest(items, store.len(map), now);

        self.update_next();
        Some(visited)
    }

    /// The time at which the next row or the next scan is due, whichever is earlier.
    pub(crate) fn next(&self) -> Option<Timestamp> {
        self.next
    }

    /// Forgets the shards in which nothing expires any more, and refreshes the cached time.
    fn update_next(&mut self) {
        self.shards.retain(|_, shard| shard.next().is_some());
        self.next = self.shards.values().filter_map(ShardQueue::next).min();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use embergrid_types::{Epoch, JoinId, Key};
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::store::{Parts, Record};

    const MAP: MapId = MapId(1);

    /// A store and its queue, as a primary keeps them.
    struct Rows {
        store: Writer,
        queue: ExpiryQueue,
        now: Timestamp,
        /// The number of rows that scans have visited.
        visited: usize,
    }

    impl Rows {
        fn new() -> Self {
            let mut store = Writer::new(JoinId(1), Epoch(1), 7);
            store.change_maps(&[MAP], &[]);
            Rows { store, queue: ExpiryQueue::default(), now: Timestamp(0), visited: 0 }
        }

        fn put(&mut self, key: i64, expires_at: i64) {
            let key = Key::from(key);
            let due = Due { at: Timestamp(expires_at), hash: self.store.hash(key.packed()) };
            let row = Record::new(&Parts { expires_at: Some(due.at), ..Parts::of(key.packed(), b"") });
            self.store.put(MAP, due.hash, row);
            self.queue.push(MAP, due, &self.store, self.now);
        }

        /// Lets time pass, and removes the rows that the queue finds due.
        fn expire_until(&mut self, now: i64) {
            self.now = Timestamp(now);
            while self.queue.next().is_some_and(|next| next <= self.now) {
                for (map, due) in self.queue.take_due(self.now, usize::MAX) {
                    for row in self.store.find_by_hash(map, due.hash) {
                        if row.expires_at() <= Some(self.now) {
                            self.store.remove(map, due.hash, row.key());
                        }
                    }
                }
                self.visited += self.queue.scan_next(&self.store, self.now).unwrap_or(0);
            }
        }

        fn queue_bytes(&self) -> usize {
            self.queue.shards.values().map(|shard| shard.items.capacity() * size_of::<Due>()).sum()
        }
    }

    #[test]
    fn the_queue_takes_about_two_bytes_a_row_in_whatever_order_rows_come() {
        const ROWS: i64 = 20_000;
        let orders: [fn(i64) -> i64; 3] = [|key| 1 + key, |key| ROWS - key, |key| 1 + key * 7_919 % ROWS];
        for expires_at in orders {
            let mut rows = Rows::new();
            (0..ROWS).for_each(|key| rows.put(key, expires_at(key)));
            for now in (0..=ROWS).step_by(100) {
                rows.expire_until(now);
                assert_eq!(rows.store.len(MAP) as i64, ROWS - now);
                assert!(rows.queue_bytes() as i64 <= 2 * ROWS, "{} bytes", rows.queue_bytes());
            }
            assert!(rows.visited as i64 <= 17 * ROWS, "{} visits", rows.visited);
            assert_eq!(rows.queue.next(), None);
        }
    }

    #[test]
    fn a_row_written_again_and_again_does_not_fill_the_queue() {
        let mut rows = Rows::new();
        (1..10_000).rev().for_each(|at| rows.put(1, at));
        assert!(rows.queue_bytes() <= 2 * MIN_ITEMS * size_of::<Due>());
    }

    #[test]
    fn a_new_primary_visits_no_row_until_one_is_due() {
        let mut rows = Rows::new();
        (0..1_000).for_each(|key| rows.put(key, 5_000 + key));
        rows.queue = ExpiryQueue::of(&rows.store);

        rows.expire_until(4_999);
        assert_eq!((rows.visited, rows.queue.next()), (0, Some(Timestamp(5_000))));
        rows.expire_until(5_499);
        assert_eq!(rows.store.len(MAP), 500);
    }

    proptest! {
        #[test]
        fn exactly_the_rows_that_are_due_expire(
            rounds in vec((vec((0..400_i64, 1..60_i64), 0..300), 0..20_i64, any::<bool>()), 1..12),
        ) {
            let mut rows = Rows::new();
            let mut expected = BTreeMap::new();
            for (puts, pause, fails_over) in rounds {
                for (key, ttl) in puts {
                    rows.put(key, rows.now.0 + ttl);
                    expected.insert(Key::from(key).packed().to_vec(), rows.now.0 + ttl);
                }
                if fails_over {
                    rows.queue = ExpiryQueue::of(&rows.store);
                }
                rows.expire_until(rows.now.0 + pause);

                expected.retain(|_, at| *at > rows.now.0);
                let stored = (0..SHARDS).flat_map(|shard| rows.store.shard(MAP, shard).unwrap());
                let stored: BTreeSet<Vec<u8>> = stored.map(|row| row.key().to_vec()).collect();
                prop_assert!(stored.iter().eq(expected.keys()));
            }
        }
    }
}
