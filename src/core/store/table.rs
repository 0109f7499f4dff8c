//! The hash table of one map in one partition.
//!
//! The store's single writer changes it, while readers on any thread find rows in it. It is a `DashMap` of
//! record handles, used through its raw shards, each of which has its own lock. A slot takes eight bytes,
//! because the key is in the record and not stored a second time. The hash function has a fixed seed, so that
//! a simulation can be reproduced.
//!
//! With every change, the table also maintains:
//! - a checksum by which replicas are compared, and the size of its rows;
//! - a [`Summary`] of the rows that expire or lack a score;
//! - if the map needs them, an [`AffinityIndex`] for queries, [`Uses`] for eviction and [`Ages`] for idle
//!   rows.
//!
//! The table of an *outbox*, which holds events until they are delivered to other partitions, has the same
//! interface, but keeps its records in a [`RecordQueue`].

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

use dashmap::{DashMap, RwLock, SharedValue};
use embergrid_types::{MapId, RowVersion, Timestamp, affinity_of};
use hashbrown::raw::RawTable;
use smallvec::SmallVec;
use xxhash_rust::xxh3::{Xxh3DefaultBuilder, xxh3_64_with_seed};

use super::{
    AffinityIndex, PREFETCH_BATCH, Record, RecordRef, TableScan, ages::Ages, queue::RecordQueue,
    scan::OpenScans, summary::Summary, uses::Uses,
};

/// The number of shards in a table. It is small, because there is a table for every map and partition.
pub(crate) const SHARDS: usize = 4;

/// The largest row that is overwritten in place. Readers of the shard wait while such a row is hashed and
/// copied.
const MAX_IN_PLACE_BYTES: usize = 1_024;
/// The number of buckets from which a shard grows early: see [`Table::is_due_to_grow`]. Smaller shards grow
/// when they are full.
const STAGGERED_BUCKETS: usize = 64;
/// The number of random rows among which one is chosen for eviction. More would come closer to the least used
/// row of all, and take longer.
const SAMPLES: usize = 5;
/// The most random probes that are made to find those samples. One in ten finds a row, or fewer if many rows
/// were removed.
const PROBES: usize = 256;

/// The content of a `DashMap` shard, which has a lock of its own.
pub(super) type Shard = RawTable<(Record, SharedValue<()>)>;

/// The seed with which all tables of a partition hash their keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seed(pub(super) u64);

/// The hash of a packed key under the partition's seed. It is computed once for each operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyHash(pub(super) u64);

impl KeyHash {
    /// The hash as a number.
    pub fn number(self) -> u64 {
        self.0
    }

    /// The index of the key's shard. Within a shard, hashbrown uses the highest seven bits of the hash as a
    /// tag and the lowest ones to choose a bucket. So this takes the bits below the tag.
    #[inline]
    pub(crate) fn shard(self) -> usize {
        ((self.0 << 7) >> (u64::BITS - SHARDS.ilog2())) as usize
    }
}

impl Seed {
    pub(super) fn hash(self, key: &[u8]) -> KeyHash {
        KeyHash(xxh3_64_with_seed(key, self.0))
    }
}

/// One record's contribution to a table's checksum and size.
#[derive(Clone, Copy, Default)]
struct Share {
    digest: u64,
    bytes: u64,
}

/// The rows of one map in one partition.
///
/// Only the writer changes the atomic counters, so it updates them with a load and a store.
pub(super) struct Table {
    seed: Seed,
    map: MapId,
    /// The wrapping sum of the records' digests. It does not depend on the order in which they were stored.
    checksum: AtomicU64,
    /// The sum of the records' sizes.
    bytes: AtomicU64,
    /// The number of keys that have an affinity, a part that chooses their partition.
    affinities: AtomicU64,
    summary: Summary,
    index: Option<Box<AffinityIndex>>,
    /// The read frequencies of the rows, which are tracked from the first eviction on.
    uses: OnceLock<Uses>,
    /// The ages of the rows, which are tracked from the first sweep for idle rows on.
    ages: OnceLock<Box<Ages>>,
    /// The shards, which are allocated for the first row: even empty ones take memory, and most maps have
    /// rows in few partitions or none.
    records: OnceLock<Records>,
    /// The records of an outbox, which leaves `records` unused. `None` for all other tables.
    queue: Option<Box<RwLock<RecordQueue>>>,
    scans: OpenScans,
    /// In a table of window states, the number of leading series that have all events. It is kept here for
    /// readers on other threads, which cannot see the replica's definitions.
    pub(super) ready_series: AtomicUsize,
}

/// The shards of a table. Every access passes in its hash, so the map's own hasher is never used, and is one
/// that takes no memory.
type Records = DashMap<Record, (), Xxh3DefaultBuilder>;

impl Table {
    pub(super) fn new(seed: Seed, map: MapId, is_indexed: bool) -> Self {
        Table {
            seed,
            map,
            checksum: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            affinities: AtomicU64::new(0),
            summary: Summary::default(),
            ready_series: AtomicUsize::new(0),
            index: is_indexed.then(Box::default),
            uses: OnceLock::new(),
            ages: OnceLock::new(),
            records: OnceLock::new(),
            queue: map.is_outbox().then(Box::default),
            scans: OpenScans::default(),
        }
    }

    /// Returns the shards, and allocates them if the table has never had a row.
    fn records(&self) -> &Records {
        self.records.get_or_init(|| DashMap::with_hasher_and_shard_amount(Xxh3DefaultBuilder, SHARDS))
    }

    /// The sum of the records' digests.
    pub(super) fn checksum(&self) -> u64 {
        self.checksum.load(Ordering::Relaxed)
    }

    /// The sum of the records' sizes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn summary(&self) -> &Summary {
        &self.summary
    }

    pub(super) fn index(&self) -> Option<&AffinityIndex> {
        self.index.as_deref()
    }

    pub(super) fn scans(&self) -> &OpenScans {
        &self.scans
    }

    pub(super) fn has_affinities(&self) -> bool {
        self.affinities.load(Ordering::Relaxed) > 0
    }

    /// Updates the number of keys with an affinity, for a key that is added (`change` is 1) or removed (-1).
    fn count_affinity(&self, key: &[u8], change: i64) {
        if affinity_of(key).is_some() {
            let count = self.affinities.load(Ordering::Relaxed).wrapping_add_signed(change);
            self.affinities.store(count, Ordering::Relaxed);
        }
    }

    fn share_of(&self, record: RecordRef<'_>) -> Share {
        Share { digest: record.digest(u64::from(self.map.0)), bytes: record.bytes().len() as u64 }
    }

    /// Updates the checksum and the size for one record that was added and one that was removed. The default
    /// share stands for no record.
    fn update_sums(&self, added: Share, removed: Share) {
        let checksum = self.checksum().wrapping_add(added.digest).wrapping_sub(removed.digest);
        self.checksum.store(checksum, Ordering::Relaxed);

        let bytes = self.bytes().wrapping_add(added.bytes).wrapping_sub(removed.bytes);
        self.bytes.store(bytes, Ordering::Relaxed);
    }

    /// Finds a row without counting that as a use of it.
    pub(super) fn find(&self, hash: KeyHash, key: &[u8]) -> Option<Record> {
        match &self.queue {
            None => find_in(&self.locate(hash)?.read(), hash, key),
            Some(queue) => queue.read().find(key),
        }
    }

    /// The rows whose keys have this hash: one at most, unless keys collide.
    pub(super) fn find_by_hash(&self, hash: KeyHash) -> SmallVec<Record, 1> {
        let mut found = SmallVec::new();
        if let Some(shard) = self.locate(hash) {
            // The closure accepts no candidate, so that the search visits all of them.
            shard.read().get(hash.0, |(row, _)| {
                if self.seed.hash(row.key()) == hash {
                    found.push(row.clone());
                }
                false
            });
        }
        found
    }

    /// Finds a row for a client. That counts as a use, which protects the row from eviction and from expiring
    /// as idle.
    pub(super) fn read(&self, hash: KeyHash, key: &[u8]) -> Option<Record> {
        if let Some(uses) = self.uses.get() {
            uses.record_read(hash);
        }
        self.touch(hash);
        self.find(hash, key)
    }

    /// Resets the age of a row.
    pub(super) fn touch(&self, hash: KeyHash) {
        if let Some(ages) = self.ages() {
            ages.reset(hash);
        }
    }

    pub(super) fn ages(&self) -> Option<&Ages> {
        self.ages.get().map(Box::as_ref)
    }

    /// Raises the age of every row of a shard. Returns the rows that are older than `max_age`.
    pub(super) fn age_shard(&self, index: usize, max_age: u8) -> Vec<Record> {
        let ages = self.ages.get_or_init(Box::default);
        let rows = self.shard(index).unwrap_or_default();
        let mut idle = Vec::new();
        for row in rows {
            let age = ages.raise(self.seed.hash(row.key()));
            if age > max_age {
                idle.push(row);
            }
        }
        idle
    }

    /// Chooses a row to evict, by sampled LFU: the least read of a few random rows, and among equals the one
    /// that was written first. Returns `None` if there are no rows.
    pub(super) fn eviction_candidate(&self, mut random: u64) -> Option<Record> {
        let uses = self.uses.get_or_init(Uses::new);

        // Sample by probing with random hashes and accepting any key. A probe finds a row if it matches the
        // seven bits of the row's hash that hashbrown keeps beside the slot.
        let mut samples: SmallVec<Record, SAMPLES> = SmallVec::new();
        for _ in 0..PROBES {
            random = xxh3_64_with_seed(&random.to_le_bytes(), self.seed.0);
            let shard = shard_of(self.records.get()?, KeyHash(random)).read();
            if let Some((record, _)) = shard.get(random, |_| true) {
                samples.push(record.clone());
            }
            if samples.len() == SAMPLES {
                break;
            }
        }

        // If all probes have missed, there are few rows, if any. So it is cheap to copy each shard and take
        // one.
        if samples.is_empty() {
            samples.extend((0..SHARDS).filter_map(|index| self.shard(index)?.pop()));
        }

        let chosen = samples.into_iter().min_by_key(|record| {
            let reads = uses.read_count(self.seed.hash(record.key()));
            (reads, record.row_version())
        })?;
        uses.record_eviction();
        Some(chosen)
    }

    /// Stores a row. If it replaces another, `visit_old` is called with that one, under the shard's lock.
    #[inline]
    pub(super) fn insert(&self, hash: KeyHash, row: RecordRef<'_>, visit_old: impl FnOnce(&Record)) {
        if let Some(queue) = &self.queue {
            let old = queue.write().insert(row.to_record()).inspect(visit_old);
            let added = self.share_of(row);
            let removed = old.map(|old| self.share_of((&old).into())).unwrap_or_default();
            self.update_sums(added, removed);
            return;
        }

        // The index and the ages need an owned record. The shard is then given that one, so that it shares
        // its memory with the index.
        let needs_handle = self.index.is_some() || self.ages().is_some();
        let handle = if needs_handle { Some(row.to_record()) } else { None };
        let row = match &handle {
            Some(record) => {
                self.update_age_and_index(hash, record);
                RecordRef::from(record)
            }
            None => row,
        };
        self.insert_into_shard(hash, row, visit_old);
    }

    fn update_age_and_index(&self, hash: KeyHash, record: &Record) {
        // Only a write, which changes the row's version, resets the age. A score that is added later keeps
        // the version, and does not count as an access.
        if let Some(ages) = self.ages()
            && self.find(hash, record.key()).is_some_and(|old| old.row_version() != record.row_version())
        {
            ages.reset(hash);
        }

        if let Some(index) = &self.index {
            index.insert(record);
        }
    }

    /// Adds a row to its shard or replaces the one with its key, and updates the sums and the summary.
    #[inline]
    fn insert_into_shard(&self, hash: KeyHash, row: RecordRef<'_>, visit_old: impl FnOnce(&Record)) {
        let added = self.share_of(row);
        let key = row.key();
        let mut shard = shard_of(self.records(), hash).write();

        let Some((stored, _)) = shard.get_mut(hash.0, |(stored, _)| stored.key() == key) else {
            // The key is new.
            self.update_sums(added, Share::default());
            self.count_affinity(key, 1);
            if self.is_due_to_grow(&shard) {
                self.scans.before_rehash(hash.shard(), &shard);
                self.grow(&mut shard);
            } else if shard.len() == shard.capacity() {
                // hashbrown rehashes a full shard by itself. Tombstones of removed rows can fill one too.
                self.scans.before_rehash(hash.shard(), &shard);
            }
            let record = row.to_record();
            self.summary.add(hash.shard(), &record);
            self.add(&mut shard, hash, record);
            return;
        };

        visit_old(stored);
        self.summary.remove(stored);
        if stored.size() <= MAX_IN_PLACE_BYTES && !row.is_shared() {
            // Try to reuse the old row's allocation. That works if the sizes are equal and nobody else has a
            // handle of it. No reader can get one meanwhile, because readers take their handles under this
            // lock.
            self.update_sums(added, self.share_of((&*stored).into()));
            if !stored.overwrite(&row) {
                *stored = row.to_record();
            }
            self.summary.add(hash.shard(), stored);
        } else {
            // Swap the handles, and release the lock before the old row is hashed.
            let old = std::mem::replace(stored, row.to_record());
            self.summary.add(hash.shard(), stored);
            drop(shard);
            self.update_sums(added, self.share_of((&old).into()));
        }
    }

    /// Puts a record into a free slot. The shard must not have its key yet.
    fn add(&self, shard: &mut Shard, hash: KeyHash, record: Record) {
        shard.insert(hash.0, (record, SharedValue::new(())), |(stored, _)| self.seed.hash(stored.key()).0);
    }

    /// Whether a shard should grow before it takes another row.
    ///
    /// Growth is staggered. Partitions fill evenly, so all would otherwise rehash at the same moment. Instead
    /// each grows at a load that its seed chooses, between seven eighths of its capacity and all of it.
    fn is_due_to_grow(&self, shard: &Shard) -> bool {
        // hashbrown fills at most seven eighths of its buckets.
        let capacity = shard.buckets() / 8 * 7;
        // The jitter is below 256, so the headroom is below an eighth of the capacity.
        let jitter = usize::from((self.seed.0 as u8).reverse_bits());
        let headroom = capacity * jitter / 2_048;
        shard.buckets() >= STAGGERED_BUCKETS && shard.len() + headroom >= capacity
    }

    /// Doubles a shard.
    ///
    /// Rehashing reads every key, and the keys are in the records. hashbrown's own rehash would wait for one
    /// cache miss after the other, so this loads the records in batches.
    #[cold]
    fn grow(&self, shard: &mut Shard) {
        // To hold one row for each of the present buckets, hashbrown allocates twice as many.
        let old = std::mem::replace(shard, Shard::with_capacity(shard.buckets()));

        let mut records = old.into_iter().map(|(record, _)| record);
        while records.len() > 0 {
            let batch: SmallVec<Record, { 2 * PREFETCH_BATCH }> =
                records.by_ref().take(2 * PREFETCH_BATCH).collect();
            // Reading the sizes loads the beginnings of the records, where the keys are.
            std::hint::black_box(batch.iter().map(Record::size).sum::<usize>());
            for record in batch {
                self.add(shard, self.seed.hash(record.key()), record);
            }
        }
    }

    /// Removes the row of a key, and returns it.
    pub(super) fn remove(&self, hash: KeyHash, key: &[u8]) -> Option<Record> {
        let record = match &self.queue {
            None => {
                let mut shard = self.locate(hash)?.write();
                let (record, _) = shard.remove_entry(hash.0, |(stored, _)| stored.key() == key)?;
                self.summary.remove(&record);
                self.scans.note_removal(key);
                record
            }
            Some(queue) => queue.write().remove(key)?,
        };

        if let Some(index) = &self.index {
            index.remove(&record);
        }
        self.count_affinity(key, -1);
        // Resetting the row's age removes its entry from the ages.
        self.touch(hash);
        self.update_sums(Share::default(), self.share_of((&record).into()));
        Some(record)
    }

    /// Removes the records of an outbox whose version is at most `upto`.
    pub(super) fn trim(&self, upto: RowVersion) {
        if let Some(queue) = &self.queue {
            queue.write().trim(upto, |record| {
                let removed = self.share_of((&record).into());
                self.update_sums(Share::default(), removed);
            });
        }
    }

    /// Returns the shard of a key, or `None` while the table has never had a row.
    #[inline]
    pub(super) fn locate(&self, hash: KeyHash) -> Option<&RwLock<Shard>> {
        Some(shard_of(self.records.get()?, hash))
    }

    /// Returns the shard with this index, or `None` while the table has never had a row.
    pub(super) fn shard_lock(&self, index: usize) -> Option<&RwLock<Shard>> {
        Some(self.records.get()?.shards().get(index)?)
    }

    /// Returns the handles of one shard, copied under its lock, or `None` past the last shard.
    pub(super) fn shard(&self, index: usize) -> Option<Vec<Record>> {
        // An outbox presents all its records as shard 0.
        if let Some(queue) = &self.queue
            && index == 0
        {
            return Some(queue.read().to_vec());
        }

        let Some(records) = self.records.get() else {
            return if self.has_shard(index) { Some(Vec::new()) } else { None };
        };
        let copy = records.shards().get(index)?.read().clone();
        Some(copy.into_iter().map(|(record, _)| record).collect())
    }

    /// Returns the handles of all rows.
    pub(super) fn rows(self: &Arc<Self>) -> Vec<Record> {
        match &self.queue {
            Some(queue) => queue.read().to_vec(),
            None => TableScan::new(self.clone()).into_rows(),
        }
    }

    /// Visits the rows of one shard under its lock, and returns their number. The scan also corrects the
    /// shard's earliest expiry in the summary.
    pub(super) fn scan_shard(&self, index: usize, mut visit: impl FnMut(&Record)) -> usize {
        let Some(shard) = self.shard_lock(index) else { return 0 };
        let shard = shard.read();

        let mut earliest: Option<Timestamp> = None;
        let mut rows = rows_of(&shard).peekable();
        while rows.peek().is_some() {
            let batch: SmallVec<&Record, { 2 * PREFETCH_BATCH }> =
                rows.by_ref().take(2 * PREFETCH_BATCH).collect();
            Record::prefetch(&batch);
            for row in batch {
                if let Some(expiry) = row.expires_at() {
                    earliest = Some(earliest.map_or(expiry, |earliest| earliest.min(expiry)));
                }
                visit(row);
            }
        }

        self.summary.correct(index, earliest);
        shard.len()
    }

    /// Whether any row expires before `time`. A shard is searched only if its earliest expiry in the summary
    /// is before `time`, and only up to the first such row.
    pub(super) fn has_expiry_before(&self, time: Timestamp) -> bool {
        let Some(records) = self.records.get() else { return false };
        for (index, shard) in records.shards().iter().enumerate() {
            if self.summary.earliest_expiry(index).is_none_or(|bound| bound >= time) {
                continue;
            }
            if rows_of(&shard.read()).any(|row| row.expires_before(time)) {
                return true;
            }

            // The bound was too low. Correcting it spares later calls the search.
            self.scan_shard(index, |_| ());
        }
        false
    }

    pub(super) fn has_shard(&self, index: usize) -> bool {
        index < SHARDS
    }

    pub(super) fn len(&self) -> usize {
        if let Some(queue) = &self.queue {
            return queue.read().len();
        }
        let Some(records) = self.records.get() else { return 0 };
        records.shards().iter().map(|shard| shard.read().len()).sum()
    }
}

/// The shard of a key.
fn shard_of(records: &Records, hash: KeyHash) -> &RwLock<Shard> {
    &records.shards()[hash.shard()]
}

/// Iterates over the rows of a shard.
fn rows_of(shard: &Shard) -> impl Iterator<Item = &Record> {
    (0..shard.buckets()).filter_map(|bucket| row_at(shard, bucket))
}

/// The row in one bucket of a shard, if it has one. A clone of the shard would avoid `unsafe`, but write to
/// the reference count of every row twice.
#[allow(unsafe_code)]
#[inline]
pub(super) fn row_at(shard: &Shard, bucket: usize) -> Option<&Record> {
    // SAFETY: the index is checked against the number of buckets, and a full bucket is allocated and
    // initialised. The reference borrows the table, so that outlives it and does not change meanwhile.
    unsafe {
        if bucket < shard.buckets() && shard.is_bucket_full(bucket) {
            Some(&shard.bucket(bucket).as_ref().0)
        } else {
            None
        }
    }
}

fn find_in(shard: &Shard, hash: KeyHash, key: &[u8]) -> Option<Record> {
    shard.get(hash.0, |(record, _)| record.key() == key).map(|(record, _)| record.clone())
}
