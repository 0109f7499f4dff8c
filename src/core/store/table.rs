//! The hash table of one map in one partition.
//!
//! A `DashMap` of record handles, used through its raw shards. A slot takes eight bytes, because the key is
//! in the record and not stored a second time. The hash function has a fixed seed, so that a simulation can
//! be reproduced.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering},
};

use dashmap::{DashMap, RwLock, SharedValue};
use embergrid_types::{MapId, RowVersion, Timestamp, affinity_of};
use hashbrown::raw::RawTable;
use smallvec::SmallVec;
use xxhash_rust::xxh3::{Xxh3DefaultBuilder, xxh3_64_with_seed};

use super::{
    AffinityIndex, PREFETCH_BATCH, Record, RecordRef, ages::Ages, queue::RecordQueue, summary::Summary,
    uses::Uses,
};

/// The shards of a table. Few, because there is a table for every map and partition.
pub(crate) const SHARDS: usize = 4;

/// Longer rows are not overwritten in place: readers would wait while they are hashed and copied.
const MAX_IN_PLACE_BYTES: usize = 1_024;
/// Smaller shards grow when they are full.
const STAGGERED_BUCKETS: usize = 64;
/// Rows among which one is chosen to be evicted. More would come closer to the least used of all, and take
/// longer.
const SAMPLES: usize = 5;
/// The number of random probes for those samples. One in ten finds a row; fewer, if many rows were removed.
const PROBES: usize = 256;

/// The content of a `DashMap` shard, which has a lock of its own.
pub(super) type Shard = RawTable<(Record, SharedValue<()>)>;

/// The seed of a partition's tables.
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

    /// The index of the key's shard. A shard uses the highest seven bits and the lowest ones, so this takes
    /// the next highest.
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

pub(super) struct Table {
    seed: Seed,
    map: MapId,
    /// The sum of the records' digests. Only the writer changes it.
    checksum: AtomicU64,
    /// The sum of their sizes. Only the writer changes it.
    bytes: AtomicU64,
    /// The number of keys with an affinity. Only the writer changes it.
    affinities: AtomicU64,
    summary: Summary,
    index: Option<Box<AffinityIndex>>,
    /// None until the first eviction.
    uses: OnceLock<Uses>,
    /// None until the first sweep for idle rows.
    ages: OnceLock<Box<Ages>>,
    /// Made for the first row: even empty shards take memory, and most maps have rows in few partitions or
    /// none.
    records: OnceLock<Records>,
    /// An outbox has its records here instead.
    queue: Option<Box<RwLock<RecordQueue>>>,
}

/// It is given hashes and computes none, so that its own hasher takes no memory.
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
            index: is_indexed.then(Box::default),
            uses: OnceLock::new(),
            ages: OnceLock::new(),
            records: OnceLock::new(),
            queue: map.is_outbox().then(Box::default),
        }
    }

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

    pub(super) fn has_affinities(&self) -> bool {
        self.affinities.load(Ordering::Relaxed) > 0
    }

    /// Counts a key that is added (1) or removed (-1).
    fn count_affinity(&self, key: &[u8], change: i64) {
        if affinity_of(key).is_some() {
            let count = self.affinities.load(Ordering::Relaxed).wrapping_add_signed(change);
            self.affinities.store(count, Ordering::Relaxed);
        }
    }

    fn share(&self, record: RecordRef<'_>) -> Share {
        Share { digest: record.digest(u64::from(self.map.0)), bytes: record.bytes().len() as u64 }
    }

    /// Updates the sums for a record that was added, and one that was removed.
    fn note(&self, added: Share, removed: Share) {
        let checksum = self.checksum().wrapping_add(added.digest).wrapping_sub(removed.digest);
        self.checksum.store(checksum, Ordering::Relaxed);
        let bytes = self.bytes().wrapping_add(added.bytes).wrapping_sub(removed.bytes);
        self.bytes.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn find(&self, hash: KeyHash, key: &[u8]) -> Option<Record> {
        match &self.queue {
            None => find(&self.locate(hash)?.read(), hash, key),
            Some(queue) => queue.read().find(key),
        }
    }

    /// The rows whose keys have this hash: one at most, unless keys collide.
    pub(super) fn find_by_hash(&self, hash: KeyHash) -> SmallVec<[Record; 1]> {
        let mut found = SmallVec::new();
        if let Some(shard) = self.locate(hash) {
            // No candidate is accepted, so that the lookup visits all of them.
            shard.read().get(hash.0, |(row, _)| {
                if self.seed.hash(row.key()) == hash {
                    found.push(row.clone());
                }
                false
            });
        }
        found
    }

    /// Finds a row for a client, which counts as a use of it.
    pub(super) fn read(&self, hash: KeyHash, key: &[u8]) -> Option<Record> {
        if let Some(uses) = self.uses.get() {
            uses.note(hash);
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
        let rows = self.shard(index).into_iter().flatten();
        rows.filter(|row| ages.raise(self.seed.hash(row.key())) > max_age).collect()
    }

    /// A row to evict: of a few random ones the one that was read least, and of those the one that was
    /// written first. None if there are no rows.
    pub(super) fn eviction_candidate(&self, mut random: u64) -> Option<Record> {
        let uses = self.uses.get_or_init(Uses::new);
        let mut samples: SmallVec<[Record; SAMPLES]> = SmallVec::new();
        for _ in 0..PROBES {
            // A row is found by any hash that shares the few bits of it which the table keeps beside the
            // slot.
            random = xxh3_64_with_seed(&random.to_le_bytes(), self.seed.0);
            let shard = shard(self.records.get()?, KeyHash(random)).read();
            samples.extend(shard.get(random, |_| true).map(|(record, _)| record.clone()));
            if samples.len() == SAMPLES {
                break;
            }
        }
        if samples.is_empty() {
            // There are few rows, if any.
            samples.extend((0..SHARDS).filter_map(|index| self.shard(index)?.pop()));
        }
        let rank = |record: &Record| (uses.of(self.seed.hash(record.key())), record.row_version());
        let chosen = samples.into_iter().min_by_key(rank)?;
        uses.note_eviction();
        Some(chosen)
    }

    /// Stores a row. `visit_old` sees the one that it replaces, under the shard's lock.
    #[inline]
    pub(super) fn insert(&self, hash: KeyHash, row: RecordRef<'_>, visit_old: impl FnOnce(&Record)) {
        if let Some(queue) = &self.queue {
            let old = queue.write().insert(row.to_record()).inspect(visit_old);
            return self.note(self.share(row), old.map(|old| self.share((&old).into())).unwrap_or_default());
        }
        let handle = (self.index.is_some() || self.ages().is_some()).then(|| row.to_record());
        if let Some(record) = &handle {
            self.update_age_and_index(hash, record);
        }
        self.replace(hash, handle.as_ref().map_or(row, RecordRef::from), visit_old);
    }

    fn update_age_and_index(&self, hash: KeyHash, record: &Record) {
        // A score that is added later keeps the version, and is no access.
        if let Some(ages) = self.ages()
            && self.find(hash, record.key()).is_some_and(|old| old.row_version() != record.row_version())
        {
            ages.reset(hash);
        }
        if let Some(index) = &self.index {
            index.insert(record);
        }
    }

    /// A row that nobody else holds is overwritten in place: readers take their handles under the same lock.
    #[inline]
    fn replace(&self, hash: KeyHash, row: RecordRef<'_>, visit_old: impl FnOnce(&Record)) {
        let added = self.share(row);
        let key = row.key();
        let mut shard = shard(self.records(), hash).write();
        if let Some((stored, _)) = shard.get_mut(hash.0, |(stored, _)| stored.key() == key) {
            visit_old(stored);
            self.summary.remove(stored);
            if stored.size() <= MAX_IN_PLACE_BYTES && !row.is_shared() {
                self.note(added, self.share((&*stored).into()));
                if !stored.overwrite(&row) {
                    *stored = row.to_record();
                }
                self.summary.add(hash.shard(), stored);
            } else {
                let old = std::mem::replace(stored, row.to_record());
                self.summary.add(hash.shard(), stored);
                drop(shard);
                self.note(added, self.share((&old).into()));
            }
        } else {
            self.note(added, Share::default());
            self.count_affinity(key, 1);
            if self.is_due_to_grow(&shard) {
                self.grow(&mut shard);
            }
            let record = row.to_record();
            self.summary.add(hash.shard(), &record);
            self.add(&mut shard, hash, record);
        }
    }

    fn add(&self, shard: &mut Shard, hash: KeyHash, record: Record) {
        shard.insert(hash.0, (record, SharedValue::new(())), |(stored, _)| self.seed.hash(stored.key()).0);
    }

    /// Staggered growth. Partitions fill evenly, so all would rehash at the same moment. Instead each grows
    /// at its own load, between seven eighths of its capacity and all of it.
    fn is_due_to_grow(&self, shard: &Shard) -> bool {
        let capacity = shard.buckets() / 8 * 7;
        let early = capacity * usize::from((self.seed.0 as u8).reverse_bits()) / 2_048;
        shard.buckets() >= STAGGERED_BUCKETS && shard.len() + early >= capacity
    }

    /// Doubles a shard. Keys are in the records, which are prefetched: the table's own rehash would wait for
    /// one at a time.
    #[cold]
    fn grow(&self, shard: &mut Shard) {
        let mut rest = std::mem::replace(shard, Shard::with_capacity(shard.buckets()))
            .into_iter()
            .map(|(record, _)| record);
        while rest.len() > 0 {
            let batch: SmallVec<[Record; 2 * PREFETCH_BATCH]> =
                rest.by_ref().take(2 * PREFETCH_BATCH).collect();
            std::hint::black_box(batch.iter().map(Record::size).sum::<usize>());
            batch.into_iter().for_each(|record| self.add(shard, self.seed.hash(record.key()), record));
        }
    }

    pub(super) fn remove(&self, hash: KeyHash, key: &[u8]) -> Option<Record> {
        let record = match &self.queue {
            None => {
                let mut shard = self.locate(hash)?.write();
                let (record, _) = shard.remove_entry(hash.0, |(stored, _)| stored.key() == key)?;
                self.summary.remove(&record);
                record
            }
            Some(queue) => queue.write().remove(key)?,
        };
        if let Some(index) = &self.index {
            index.remove(&record);
        }
        self.count_affinity(key, -1);
        self.touch(hash);
        self.note(Share::default(), self.share((&record).into()));
        Some(record)
    }

    /// Removes the records of an outbox up to a version.
    pub(super) fn trim(&self, upto: RowVersion) {
        if let Some(queue) = &self.queue {
            queue.write().trim(upto, |record| self.note(Share::default(), self.share((&record).into())));
        }
    }

    /// The shard of a key; none while the table has never had a row.
    #[inline]
    pub(super) fn locate(&self, hash: KeyHash) -> Option<&RwLock<Shard>> {
        Some(shard(self.records.get()?, hash))
    }

    /// The handles of one shard, copied under its lock; none past the last shard.
    pub(super) fn shard(&self, index: usize) -> Option<Vec<Record>> {
        if let (Some(queue), 0) = (&self.queue, index) {
            return Some(queue.read().to_vec());
        }
        let Some(records) = self.records.get() else { return self.has_shard(index).then(Vec::new) };
        let copy = records.shards().get(index)?.read().clone();
        Some(copy.into_iter().map(|(record, _)| record).collect())
    }

    /// The handles of all shards, each copied under its lock. The rows are prefetched in batches: raising
    /// their reference counts would wait for one at a time.
    pub(super) fn rows(&self) -> Vec<Record> {
        if let Some(queue) = &self.queue {
            return queue.read().to_vec();
        }
        let mut rows = Vec::with_capacity(self.len());
        let mut entries = self.records.get().into_iter().flatten().peekable();
        while entries.peek().is_some() {
            let batch: SmallVec<[_; 2 * PREFETCH_BATCH]> =
                entries.by_ref().take(2 * PREFETCH_BATCH).collect();
            let records: SmallVec<[_; 2 * PREFETCH_BATCH]> = batch.iter().map(|entry| entry.key()).collect();
            Record::prefetch(&records);
            rows.extend(records.into_iter().cloned());
        }
        rows
    }

    /// Visits the rows of one shard under its lock, and returns their number. The scan also corrects the
    /// shard's earliest expiry in the summary.
    pub(super) fn scan_shard(&self, index: usize, mut visit: impl FnMut(&Record)) -> usize {
        let Some(shard) = self.records.get().and_then(|records| records.shards().get(index)) else {
            return 0;
        };
        let shard = shard.read();

        let mut earliest: Option<Timestamp> = None;
        let mut rows = rows_of(&shard).peekable();
        while rows.peek().is_some() {
            let batch: SmallVec<[&Record; 2 * PREFETCH_BATCH]> =
                rows.by_ref().take(2 * PREFETCH_BATCH).collect();
            Record::prefetch(&batch);
            for row in batch {
                if let Some(at) = row.expires_at() {
                    earliest = Some(earliest.map_or(at, |earliest| earliest.min(at)));
                }
                visit(row);
            }
        }

        self.summary.correct(index, earliest);
        shard.len()
    }

    /// Whether any row expires before `time`. Only the shards whose bounds allow that are searched, up to the
    /// first such row.
    pub(super) fn has_expiry_before(&self, time: Timestamp) -> bool {
        let Some(records) = self.records.get() else { return false };
        for (index, shard) in records.shards().iter().enumerate() {
            if self.summary.earliest_expiry(index).is_none_or(|at| at >= time) {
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
        let shards = self.records.get().map_or(&[][..], |records| records.shards());
        self.queue
            .as_ref()
            .map_or_else(|| shards.iter().map(|shard| shard.read().len()).sum(), |queue| queue.read().len())
    }
}

/// The shard of a key.
fn shard(records: &Records, hash: KeyHash) -> &RwLock<Shard> {
    &records.shards()[hash.shard()]
}

/// The rows of a shard. A clone of the shard would avoid `unsafe`, but write to the reference count of every
/// row twice.
#[allow(unsafe_code)]
fn rows_of(shard: &Shard) -> impl Iterator<Item = &Record> {
    // SAFETY: the iterator and the references borrow the table, so it outlives them and does not change
    // meanwhile.
    unsafe { shard.iter().map(|bucket| &bucket.as_ref().0) }
}

fn find(shard: &Shard, hash: KeyHash, key: &[u8]) -> Option<Record> {
    shard.get(hash.0, |(record, _)| record.key() == key).map(|(record, _)| record.clone())
}
