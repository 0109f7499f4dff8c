//! A scan over the rows of one table, in batches, while the writer goes on changing it.
//!
//! A [`TableScan`] walks the buckets of the table's shards. It holds a shard's read lock for one batch at a
//! time, and lends the rows of that batch to its caller, so it writes to no row's reference count. It takes
//! the shards in turn. Otherwise it would take the same lock again at once, and could starve the writer,
//! because the lock does not queue readers behind a waiting writer.
//!
//! The scan returns a row that exists throughout exactly once, and any other key at most once. Its position
//! is the index of a bucket, and a row that is replaced keeps its bucket. Only two changes can move a key,
//! and the writer reports both to the [`OpenScans`] of the table, while it holds the shard's write lock:
//!
//! - A rehash moves all rows of a shard. Before that, the writer gives the scans a copy of the shard's
//!   handles, bucket for bucket, in which they continue. The rehash has to visit every row anyway.
//! - A key that is removed and added again may get a later bucket. So the scans skip removed keys.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_base::prefetch::{prefetch_range, prefetch_value};
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::{
    Record,
    table::{SHARDS, Shard, Table, row_at},
};

/// The most rows of a batch.
const MAX_BATCH_ROWS: usize = 64;
/// The size at which a batch ends. It should fit the CPU's first cache.
const MAX_BATCH_BYTES: usize = 32 << 10;
/// The most buckets that are searched for one batch. A shard never shrinks, so most of them may be empty.
const MAX_BATCH_BUCKETS: usize = 4_096;
/// The bytes of a row that are prefetched before its size is known.
const HEAD_BYTES: usize = 64;
/// The most bytes of a row that are prefetched. A CPU drops prefetches if too many come at once, so a function
/// that reads a longer value prefetches that itself.
const MAX_PREFETCH_BYTES: usize = 384;
/// The largest shard whose buckets are prefetched when a scan begins, in bytes.
const SMALL_SHARD_BYTES: usize = 512;

/// The scans of a table that are under way.
#[derive(Default)]
pub(super) struct OpenScans(Mutex<Vec<Arc<Mutex<Changes>>>>);

/// The changes of a table that one scan must know about.
#[derive(Default)]
struct Changes {
    /// For each shard, its rows as they were before its first rehash during the scan.
    before_rehash: [Option<Arc<Shard>>; SHARDS],
    /// The keys that were removed during the scan.
    removed: BTreeSet<Box<[u8]>>,
}

impl OpenScans {
    /// Reports that the shard with this index is about to be rehashed.
    #[cold]
    pub(super) fn before_rehash(&self, index: usize, shard: &Shard) {
        let mut copy = None;
        for changes in self.0.lock().iter() {
            let kept = &mut changes.lock().before_rehash[index];
            if kept.is_none() {
                *kept = Some(copy.get_or_insert_with(|| Arc::new(shard.clone())).clone());
            }
        }
    }

    /// Reports that a key was removed.
    pub(super) fn note_removal(&self, key: &[u8]) {
        for changes in self.0.lock().iter() {
            changes.lock().removed.insert(key.into());
        }
    }
}

/// A scan over one table, in no particular order. It holds no lock between its batches. It should not be
/// kept while its owner waits for a client, because it collects the keys that are removed meanwhile.
pub struct TableScan {
    table: Arc<Table>,
    changes: Arc<Mutex<Changes>>,
    /// For each shard, the next bucket to read, or `None` once the shard has been read.
    positions: [Option<usize>; SHARDS],
    /// The shard of the last batch.
    shard: usize,
    /// The number of rows that the table had at the beginning.
    expected_rows: usize,
    rows_read: usize,
}

impl TableScan {
    /// Begins a scan. The table must not be an outbox, which has no shards.
    pub(super) fn new(table: Arc<Table>) -> Self {
        prefetch_small_shards(&table);

        let changes = Arc::<Mutex<Changes>>::default();
        table.scans().0.lock().push(changes.clone());
        let expected_rows = table.len();
        TableScan {
            table,
            changes,
            positions: [Some(0); SHARDS],
            shard: SHARDS - 1,
            expected_rows,
            rows_read: 0,
        }
    }

    /// The number of rows that the table had when the scan began.
    pub fn expected_rows(&self) -> usize {
        self.expected_rows
    }

    /// The number of rows in the batches so far.
    pub fn rows_read(&self) -> usize {
        self.rows_read
    }

    /// Whether all rows have been read.
    pub fn is_finished(&self) -> bool {
        self.positions.iter().all(Option::is_none)
    }

    /// Lends the next rows to `visit`: at most `max_rows` and at most 64, and perhaps none although more
    /// follow.
    ///
    /// `visit` runs under the lock of a shard, for which the writer may be waiting. So it must take no more
    /// than some microseconds, and must not access the store.
    pub fn next_batch(&mut self, max_rows: usize, visit: &mut dyn FnMut(&[&Record])) {
        let mut candidates = (1..=SHARDS).map(|step| (self.shard + step) % SHARDS);
        let Some((index, first)) = candidates.find_map(|index| Some((index, self.positions[index]?))) else {
            return;
        };
        self.shard = index;

        // A table has no shards until it gets its first row.
        let Some(lock) = self.table.shard_lock(index) else {
            self.positions = [None; SHARDS];
            return;
        };

        // The writer reports its changes of a shard under the shard's lock, so these cannot become outdated
        // during the batch.
        let present = lock.read();
        let changes = self.changes.lock();
        let before_rehash = changes.before_rehash[index].clone();
        let shard = before_rehash.as_deref().unwrap_or(&present);

        let (mut rows, next) = read_buckets(shard, first, max_rows.clamp(1, MAX_BATCH_ROWS));
        if !changes.removed.is_empty() {
            rows.retain(|row| !changes.removed.contains(row.key()));
        }
        drop(changes);

        self.positions[index] = (next < shard.buckets()).then_some(next);
        self.rows_read += rows.len();
        if !rows.is_empty() {
            visit(&rows);
        }
    }

    /// Reads the handles of all remaining rows, shard after shard.
    pub(super) fn into_rows(mut self) -> Vec<Record> {
        let mut by_shard = [const { Vec::new() }; SHARDS];
        let mut batch = Vec::new();
        while !self.is_finished() {
            self.next_batch(MAX_BATCH_ROWS, &mut |rows| batch.extend(rows.iter().copied().cloned()));
            by_shard[self.shard].append(&mut batch);
        }

        let mut rows = Vec::with_capacity(by_shard.iter().map(Vec::len).sum());
        for of_shard in by_shard {
            rows.extend(of_shard);
        }
        rows
    }
}

impl Drop for TableScan {
    fn drop(&mut self) {
        self.table.scans().0.lock().retain(|other| !Arc::ptr_eq(other, &self.changes));
    }
}

/// Prefetches the buckets of the shards that have few rows. Each of those is read in one batch, which would
/// otherwise spend most of its time waiting for its buckets.
fn prefetch_small_shards(table: &Table) {
    let locks = || (0..SHARDS).filter_map(|index| table.shard_lock(index));
    locks().for_each(prefetch_value);

    for shard in locks().filter_map(|lock| lock.try_read()) {
        let (start, layout) = shard.allocation_info();
        if layout.size() <= SMALL_SHARD_BYTES {
            prefetch_range(start.as_ptr(), layout.size());
        }
    }
}

/// Finds and prefetches the rows of a batch that begins at the bucket `first`. Returns them with the bucket
/// at which the next batch begins.
fn read_buckets(shard: &Shard, first: usize, max_rows: usize) -> (SmallVec<&Record, MAX_BATCH_ROWS>, usize) {
    // The CPU cannot predict which buckets are full. So every bucket is noted, and only a full one is kept.
    let end = shard.buckets().min(first + MAX_BATCH_BUCKETS);
    let mut buckets = [0; MAX_BATCH_ROWS];
    let mut count = 0;
    let mut next = first;
    while count < max_rows && next < end {
        buckets[count] = next;
        count += usize::from(row_at(shard, next).is_some());
        next += 1;
    }

    // Ask for the beginnings of all rows before reading any, so that their cache misses overlap.
    let mut rows = SmallVec::<_, MAX_BATCH_ROWS>::new();
    for row in buckets[..count].iter().filter_map(|bucket| row_at(shard, *bucket)) {
        prefetch_range(row.bytes().as_ptr(), HEAD_BYTES);
        rows.push(row);
    }

    let mut bytes = 0;
    for (at, row) in rows.iter().enumerate() {
        if bytes >= MAX_BATCH_BYTES {
            rows.truncate(at);
            return (rows, buckets[at]);
        }
        bytes += row.size();
        if let Some(rest @ [_, ..]) = row.bytes().get(HEAD_BYTES..) {
            prefetch_range(rest.as_ptr(), rest.len().min(MAX_PREFETCH_BYTES));
        }
    }
    (rows, next)
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, thread};

    use embergrid_types::{Epoch, JoinId, MapId};
    use proptest::prelude::*;

    use super::*;
    use crate::store::Writer;

    const MAP: MapId = MapId(1);

    fn store(seed: u64, rows: u32) -> Writer {
        let mut store = Writer::new(JoinId(1), Epoch(1), seed);
        store.change_maps(&[MAP], &[]);
        store.lease(u64::MAX);
        for id in 0..rows {
            put(&mut store, id, 0);
        }
        store
    }

    fn put(store: &mut Writer, id: u32, value_bytes: usize) {
        let key = id.to_le_bytes();
        store.put(MAP, store.hash(&key), Record::of(&key, &vec![0; value_bytes]));
    }

    fn remove(store: &mut Writer, id: u32) {
        let key = id.to_le_bytes();
        store.remove(MAP, store.hash(&key), &key);
    }

    fn begin(store: &Writer) -> TableScan {
        store.reader().read_table(MAP, |table| table.scan(), || 0).unwrap()
    }

    /// Reads a batch, and counts how often each id has been seen.
    fn read(scan: &mut TableScan, max_rows: usize, seen: &mut BTreeMap<u32, u32>) {
        scan.next_batch(max_rows, &mut |rows| {
            assert!(rows.len() <= max_rows);
            for row in rows {
                *seen.entry(u32::from_le_bytes(row.key().try_into().unwrap())).or_default() += 1;
            }
        });
    }

    fn assert_once(seen: &BTreeMap<u32, u32>, mut lasting: impl Iterator<Item = u32>) {
        assert_eq!(seen.iter().find(|(_, times)| **times > 1), None, "a row was seen twice");
        assert_eq!(lasting.find(|id| !seen.contains_key(id)), None, "a row was left out");
    }

    #[test]
    fn a_batch_is_bounded_in_bytes_and_takes_no_handle() {
        let mut store = store(1, 0);
        for id in 0..100 {
            put(&mut store, id, MAX_BATCH_BYTES / 4);
        }

        let mut scan = begin(&store);
        while !scan.is_finished() {
            scan.next_batch(usize::MAX, &mut |rows| {
                assert!(rows.len() <= 4 && rows.iter().all(|row| row.is_unique()));
            });
        }
        assert_eq!(scan.rows_read(), 100);
    }

    #[test]
    fn a_scan_that_has_ended_is_told_no_more_changes() {
        let store = store(1, 10);
        let kept = begin(&store);
        drop(begin(&store));
        assert_eq!(kept.table.scans().0.lock().len(), 1);
    }

    /// A key that is added again takes the first free bucket, which here is often a later one than it had.
    #[test]
    fn a_key_that_is_removed_and_added_again_is_not_seen_twice() {
        let mut store = store(1, 180);
        let mut scan = begin(&store);
        let mut seen = BTreeMap::new();
        let mut new_ids = 1_000..;
        while !scan.is_finished() {
            let before = seen.clone();
            read(&mut scan, 1, &mut seen);
            for id in seen.keys().filter(|id| **id < 180 && !before.contains_key(id)) {
                remove(&mut store, *id);
                let others = Vec::from_iter(new_ids.by_ref().take(8));
                others.iter().for_each(|other| put(&mut store, *other, 0));
                put(&mut store, *id, 0);
                others.iter().for_each(|other| remove(&mut store, *other));
            }
        }
        assert_once(&seen, 0..180);
    }

    #[test]
    fn rows_are_seen_once_beside_a_writer_on_another_thread() {
        let mut store = store(1, 500);
        let reader = store.reader();
        thread::scope(|scope| {
            let writing = scope.spawn(|| {
                for id in 500..20_000 {
                    put(&mut store, id, 0);
                    put(&mut store, id % 500, id as usize % 3);
                    if id % 3 == 0 {
                        remove(&mut store, id - 1);
                    }
                }
            });
            loop {
                let mut scan = reader.read_table(MAP, |table| table.scan(), || 0).unwrap();
                let mut seen = BTreeMap::new();
                while !scan.is_finished() {
                    read(&mut scan, 16, &mut seen);
                }
                assert_once(&seen, 0..500);
                if writing.is_finished() {
                    break;
                }
            }
        });
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// The writes replace, add and remove rows, and make the shards grow from every size.
        #[test]
        fn rows_are_seen_once_whatever_is_written_between_batches(
            seed: u64,
            rows in 0..300_u32,
            max_rows in 1..20_usize,
            writes in prop::collection::vec((0..900_u32, prop::option::weighted(0.7, 0..3_usize)), 0..800),
        ) {
            let mut store = store(seed, rows);
            let mut scans = [(); 2].map(|()| (begin(&store), BTreeMap::new()));
            let mut lasting = BTreeSet::from_iter(0..rows);
            let mut rounds = writes.chunks(20);
            while scans.iter().any(|(scan, _)| !scan.is_finished()) {
                for (speed, (scan, seen)) in (1..).zip(&mut scans) {
                    read(scan, speed * max_rows, seen);
                }
                for (id, value_bytes) in rounds.next().unwrap_or_default() {
                    match value_bytes {
                        Some(bytes) => put(&mut store, *id, *bytes),
                        None => {
                            remove(&mut store, *id);
                            lasting.remove(id);
                        }
                    }
                }
            }
            for (_, seen) in &scans {
                assert_once(seen, lasting.iter().copied());
            }
        }
    }
}
