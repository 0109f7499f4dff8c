//! The store's single writer, through which a replica applies committed log entries to its rows.
//!
//! The store has a table for each map, and *hidden* tables for the grid's own state, such as the summaries
//! behind rolling features and the progress of source connectors. The writer creates and drops these tables,
//! and changes their rows. Its own reads check no lease.
//!
//! It also makes the [`Reader`]s for other threads, and publishes the lease that they check: the time until
//! which this replica may serve as the primary. There is a new lease for each *tenure*, an uninterrupted
//! period in that role.

use std::sync::{Arc, atomic::Ordering};

use embergrid_base::prefetch::prefetch_value;
use embergrid_types::{Epoch, JoinId, MapId, RowVersion, Timestamp};
use smallvec::SmallVec;

use super::{
    KeyHash, Reader, Record, RecordRef, RowPrefetch, Shared, Tables,
    lease::Lease,
    table::{Seed, Table},
};

/// The only handle that can change a replica's rows. The partition's core owns it.
pub struct Writer {
    shared: Arc<Shared>,
    /// A copy of the shared seed, which spares a cache miss.
    seed: Seed,
    /// The writer's own copy of the shared list of tables, which it can read without the lock.
    tables: Tables,
    /// The bytes of all rows.
    bytes: u64,
    lease: Arc<Lease>,
}

impl Writer {
    /// An empty store without a lease. The seed determines the order of scans and nothing else.
    pub fn new(join: JoinId, epoch: Epoch, seed: u64) -> Self {
        let mut writer = Writer {
            shared: Arc::new(Shared::new(seed)),
            seed: Seed(seed),
            tables: Tables::new(),
            bytes: 0,
            lease: Arc::new(Lease::new(join, epoch)),
        };
        writer.clear();
        writer
    }

    /// A reader of the present tenure.
    pub fn reader(&self) -> Reader {
        Reader { shared: self.shared.clone(), lease: self.lease.clone() }
    }

    /// Sets the end of the lease of this tenure; zero ends it at once.
    pub fn lease(&mut self, until_us: u64) {
        self.lease.set(until_us);
    }

    /// Whether the lease of this tenure is valid at `mono_us`.
    pub fn leased(&self, mono_us: u64) -> bool {
        self.lease.covers(mono_us)
    }

    /// The partition time since which the lease has been valid without a break.
    pub(crate) fn serving_since(&self) -> Timestamp {
        self.lease.serving_since()
    }

    /// Sets [that time](Self::serving_since). Call it before the lease begins: readers then reject the rows
    /// that expire before it.
    pub(crate) fn set_serving_since(&mut self, time: Timestamp) {
        self.lease.set_serving_since(time);
    }

    /// Sets the maps that have an archive, for the present tenure. Returns whether they have changed.
    pub(crate) fn set_archived(&mut self, maps: &[MapId]) -> bool {
        self.lease.set_archived(maps)
    }

    /// Whether a map has an archive, so that its rows stay beyond their expiry times.
    pub(crate) fn is_archived(&self, map: MapId) -> bool {
        self.lease.is_archived(map)
    }

    /// Whether a row of this table should have expired before the lease began.
    #[inline]
    pub(crate) fn is_overdue(&self, table: MapId, row: &Record) -> bool {
        self.lease.is_overdue(table, row)
    }

    /// Begins a new tenure. The previous lease ends for ever, so the existing readers fail from now on.
    pub fn begin_tenure(&mut self, epoch: Epoch) {
        self.rejoin(self.lease.join, epoch);
    }

    /// Like [`Self::begin_tenure`], for a store that is reused by a replica with the join id `join`.
    pub fn rejoin(&mut self, join: JoinId, epoch: Epoch) {
        self.lease.set(0);

        // Rows may have been read at another primary meanwhile, so the ages no longer prove that they are
        // idle.
        for table in self.tables.values() {
            if let Some(ages) = table.ages() {
                ages.reset_all();
            }
        }

        self.lease = Arc::new(Lease::new(join, epoch));
    }

    /// Hashes a packed key. The other methods take this hash, so that an operation computes it only once.
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        self.seed.hash(key)
    }

    /// The committed row under `key`.
    pub fn find(&self, map: MapId, hash: KeyHash, key: &[u8]) -> Option<Record> {
        self.tables.get(&map)?.find(hash, key)
    }

    /// Like [`Self::find`], for a client. It counts as a use, which protects the row from eviction and from
    /// expiring after the map's `max_idle`.
    pub fn read(&self, map: MapId, hash: KeyHash, key: &[u8]) -> Option<Record> {
        self.tables.get(&map)?.read(hash, key)
    }

    /// Names a row for [`RowPrefetch::prefetch_all`].
    #[inline]
    pub(crate) fn row_prefetch(&self, map: MapId, key: &[u8]) -> Option<RowPrefetch<'_>> {
        Some(RowPrefetch::new(self.tables.get(&map)?, self.hash(key)))
    }

    /// Prefetches some new versions of rows, and the stored rows that they will replace.
    pub(crate) fn prefetch_replacements<'a>(&self, rows: impl Iterator<Item = (MapId, &'a Record)>) {
        let (maps, records): (Vec<_>, Vec<_>) = rows.unzip();
        Record::prefetch(&records);

        let stored = maps.iter().zip(&records).filter_map(|(map, row)| self.row_prefetch(*map, row.key()));
        RowPrefetch::prefetch_all(&Vec::from_iter(stored));
    }

    /// Prefetches the lease, which every request checks.
    pub(crate) fn prefetch_lease(&self) {
        prefetch_value(&*self.lease);
    }

    /// The bytes of a map's rows.
    pub fn bytes_of(&self, map: MapId) -> u64 {
        self.tables.get(&map).map_or(0, |table| table.bytes())
    }

    /// Chooses a row of a map to evict, from a sample that `random` seeds. It prefers rows that are seldom
    /// read.
    pub fn eviction_candidate(&self, map: MapId, random: u64) -> Option<Record> {
        self.tables.get(&map)?.eviction_candidate(random)
    }

    /// The age of a row: the number of sweeps for idle rows that have passed it since it was last read or
    /// written.
    pub fn age(&self, map: MapId, hash: KeyHash) -> u8 {
        match self.tables.get(&map).and_then(|table| table.ages()) {
            Some(ages) => ages.get(hash),
            None => 0,
        }
    }

    /// Raises the age of every row of a shard. Returns the rows that are older than `max_age`.
    pub fn age_shard(&self, map: MapId, index: usize, max_age: u8) -> Vec<Record> {
        let Some(table) = self.tables.get(&map) else { return Vec::new() };
        table.age_shard(index, max_age)
    }

    /// Resets the ages of all rows of a map.
    pub fn reset_ages(&self, map: MapId) {
        if let Some(ages) = self.tables.get(&map).and_then(|table| table.ages()) {
            ages.reset_all();
        }
    }

    /// Resets the age of a row, as a read does.
    pub fn touch(&self, map: MapId, hash: KeyHash) {
        if let Some(table) = self.tables.get(&map) {
            table.touch(hash);
        }
    }

    /// Publishes the number of [ready series](super::TableReader::ready_series) of a table of window states.
    pub(crate) fn set_ready_series(&mut self, table: MapId, ready: usize) {
        if let Some(table) = self.tables.get(&table) {
            table.ready_series.store(ready, Ordering::Release);
        }
    }

    /// Whether the store has a map, or a hidden table.
    pub fn has(&self, map: MapId) -> bool {
        self.tables.contains_key(&map)
    }

    /// The number of rows in a map.
    pub fn len(&self, map: MapId) -> usize {
        self.tables.get(&map).map_or(0, |table| table.len())
    }

    /// The ids of the maps that the store holds, in ascending order and without the hidden tables.
    pub fn maps(&self) -> impl DoubleEndedIterator<Item = MapId> + ExactSizeIterator + Clone + '_ {
        // Hidden tables have the highest ids, so they come last.
        let hidden = self.tables.range(MapId::HIDDEN..).count();
        self.tables().take(self.tables.len() - hidden)
    }

    /// The maps, and then their [hidden](MapId::HIDDEN) tables.
    pub fn tables(&self) -> impl DoubleEndedIterator<Item = MapId> + ExactSizeIterator + Clone + '_ {
        self.tables.keys().copied()
    }

    /// Visits the rows of one shard of a map without copying their handles, and returns their number.
    pub(crate) fn scan_shard(&self, map: MapId, index: usize, visit: impl FnMut(&Record)) -> usize {
        let Some(table) = self.tables.get(&map) else { return 0 };
        table.scan_shard(index, visit)
    }

    /// The committed rows whose keys have this hash: one at most, unless keys collide.
    pub(crate) fn find_by_hash(&self, map: MapId, hash: KeyHash) -> SmallVec<Record, 1> {
        let Some(table) = self.tables.get(&map) else { return SmallVec::new() };
        table.find_by_hash(hash)
    }

    /// A lower bound of the expiry times in one shard of a map. None if no row there expires.
    pub(crate) fn earliest_expiry(&self, map: MapId, index: usize) -> Option<Timestamp> {
        self.tables.get(&map)?.summary().earliest_expiry(index)
    }

    /// Whether any row of a map lacks a score or its reasons.
    pub(crate) fn has_incomplete_rows(&self, map: MapId) -> bool {
        self.tables.get(&map).is_some_and(|table| table.summary().incomplete_rows() > 0)
    }

    /// The rows of one shard of a map, counted from 0. None past the last shard, or if there is no such map.
    pub fn shard(&self, map: MapId, index: usize) -> Option<Vec<Record>> {
        self.tables.get(&map)?.shard(index)
    }

    /// A checksum over all rows, which is equal on replicas that hold the same rows. It is maintained with
    /// every change.
    pub fn checksum(&self) -> u64 {
        self.tables.values().fold(0, |sum, table| sum.wrapping_add(table.checksum()))
    }

    /// The bytes of all rows, without the overhead of the tables and the allocator.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Removes all maps and rows. It leaves empty tables for the watermarks of sources and the positions of
    /// jobs, which every store has.
    pub fn clear(&mut self) {
        let all: Vec<MapId> = self.tables().collect();
        self.change_maps(&[], &all);
        self.change_maps(&[MapId::WATERMARKS, MapId::JOB_POSITIONS], &[]);
    }

    /// Stores a row. Does nothing if the map was dropped.
    pub fn put(&mut self, map: MapId, hash: KeyHash, record: Record) {
        self.put_ref(map, hash, (&record).into(), |_| ());
    }

    /// Stores a borrowed row. If it replaces another, `visit_old` is called with that one.
    #[inline]
    pub fn put_ref(
        &mut self,
        map: MapId,
        hash: KeyHash,
        row: RecordRef<'_>,
        visit_old: impl FnOnce(&Record),
    ) {
        self.change(map, |table| table.insert(hash, row, visit_old));
    }

    /// Removes the row under `key`.
    pub fn remove(&mut self, map: MapId, hash: KeyHash, key: &[u8]) {
        self.change(map, |table| drop(table.remove(hash, key)));
    }

    /// Removes the events whose version is at most `upto` from an *outbox*, the queue of events for other
    /// partitions.
    pub fn trim(&mut self, outbox: MapId, upto: RowVersion) {
        self.change(outbox, |table| table.trim(upto));
    }

    /// Applies `change` to a table, and keeps the store's size up to date. Does nothing if the table was
    /// dropped.
    fn change(&mut self, map: MapId, change: impl FnOnce(&Table)) {
        let table = match self.tables.get(&map) {
            Some(table) => table,
            // Most maps never need these hidden tables, so each is created with its first record.
            None if map.lazy_tables().contains(&map) && self.has(map.owner()) => {
                // The table needs no index.
                self.create(&[map], false);
                &self.tables[&map]
            }
            None => return,
        };

        let before = table.bytes();
        change(table);
        self.bytes = self.bytes.wrapping_add(table.bytes()).wrapping_sub(before);
    }

    /// Creates maps with an index on the affinity of their keys. Maps that exist already stay as they are.
    pub fn create_indexed(&mut self, maps: &[MapId]) {
        self.create(maps, true);
    }

    /// Whether a map has an index on its affinity.
    pub fn is_indexed(&self, map: MapId) -> bool {
        self.tables.get(&map).is_some_and(|table| table.index().is_some())
    }

    fn create(&mut self, maps: &[MapId], is_indexed: bool) {
        let seed = self.seed;
        for map in maps {
            let table =
                self.tables.entry(*map).or_insert_with(|| Arc::new(Table::new(seed, *map, is_indexed)));
            self.shared.tables.write().insert(*map, table.clone());
        }
    }

    /// Creates maps, and drops others with their rows. Maps in `created` that exist already stay as they are.
    pub fn change_maps(&mut self, created: &[MapId], dropped: &[MapId]) {
        self.create(created, false);

        let mut shared = self.shared.tables.write();
        for map in dropped {
            shared.remove(map);
        }
        drop(shared);

        // The writer's own references have kept the tables alive. So their rows are freed only now, when
        // readers no longer wait for the lock.
        for map in dropped {
            if let Some(table) = self.tables.remove(map) {
                self.bytes -= table.bytes();
            }
        }
    }
}
