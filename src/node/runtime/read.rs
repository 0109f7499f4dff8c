//! Reads the committed rows of the partitions that this node leads, on the caller's thread.
//!
//! Reads bypass the workers: each primary publishes a [`Reader`] that any thread may use. Reads of rows check
//! the primary's lease, and a scan checks it again at its end, so a node that has been replaced as the
//! primary returns no stale rows.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_core::{
    partition::{StoredQueue, read_coverage},
    query::{EntityWindows, WindowTable},
    store::{Cursor, NotServing, PREFETCH_BATCH, Reader, Record, TableReader, prefetch},
};
use embergrid_telemetry::MapUsage;
use embergrid_types::{JoinId, Key, MapId, PartitionId, Result};
use smallvec::SmallVec;

use super::Grid;

impl Grid {
    /// Reads one committed row of a partition of which this node is the primary.
    pub fn read(&self, partition: PartitionId, map: MapId, key: &Key) -> Result<Option<Record>> {
        let shared = &self.inner.shared;
        shared.read(partition, |reader| reader.read(map, key.packed(), || shared.clock.mono_us()))
    }

    /// Prefetches rows that are about to be read.
    pub fn prefetch<'a>(&self, rows: impl Iterator<Item = (PartitionId, MapId, &'a Key)>) {
        let readers = &self.inner.shared.readers;
        let row = |(partition, map, key): (PartitionId, MapId, &'a Key)| {
            Some((readers.get(usize::from(partition.0))?.load(), map, key.packed()))
        };
        let rows: SmallVec<_, PREFETCH_BATCH> = rows.filter_map(row).collect();
        let here = rows.iter().filter_map(|(reader, map, key)| Some((reader.as_deref()?, *map, *key)));
        prefetch(&here.collect::<SmallVec<_, PREFETCH_BATCH>>());
    }

    /// Reads the committed rows of one shard of a partition that this node leads. Start with the default
    /// cursor. Cursors are valid only for one replica, because replicas are sharded differently.
    pub fn scan(&self, map: MapId, partition: PartitionId, from: Cursor) -> Result<Shard> {
        let shared = &self.inner.shared;
        shared.read(partition, |reader| {
            self.check_before_scan(reader, map)?;
            let (records, next) = reader.scan(map, from)?;
            reader.check(shared.clock.mono_us())?;
            Ok::<_, NotServing>(Shard { replica: reader.join(), records, next })
        })
    }

    /// Runs `read` on the committed rows of a map in a partition that this node leads.
    pub fn read_table<T>(
        &self,
        map: MapId,
        partition: PartitionId,
        read: impl FnOnce(&TableReader) -> T,
    ) -> Result<T> {
        let shared = &self.inner.shared;
        shared.read(partition, |reader| reader.read_table(map, read, || shared.clock.mono_us()))
    }

    /// The labels that are queued for the archived rows of a map, in a partition that this node leads.
    pub fn label_queues(&self, map: MapId, partition: PartitionId) -> Result<Vec<StoredQueue>> {
        let shared = &self.inner.shared;
        shared.read(partition, |reader| StoredQueue::read_all(reader, map, || shared.clock.mono_us()))
    }

    /// Like [`read_table`](Self::read_table), for rows that a client will see: it fails while the map has
    /// *overdue* rows there, which expired before this primary got its lease and are not removed yet.
    pub fn query_table<T>(
        &self,
        map: MapId,
        partition: PartitionId,
        read: impl FnOnce(&TableReader) -> T,
    ) -> Result<T> {
        let shared = &self.inner.shared;
        shared.read(partition, |reader| {
            self.check_before_scan(reader, map)?;
            reader.read_table(map, read, || shared.clock.mono_us())
        })
    }

    /// Opens the committed window states of `windows` in a partition that this node leads. Like a
    /// [scan](TableReader::scan), the tables may still be read after the lease has ended.
    pub fn window_tables(&self, windows: &EntityWindows, partition: PartitionId) -> Result<Vec<WindowTable>> {
        let shared = &self.inner.shared;
        let mono_us = || shared.clock.mono_us();
        shared.read(partition, |reader| {
            let mut tables = Vec::with_capacity(windows.tables.len());
            for table in &windows.tables {
                let coverage = read_coverage(reader, table, mono_us)?.into_owned();
                let states = reader.read_table(table.table(), TableReader::clone, mono_us)?;
                tables.push(WindowTable { states, coverage });
            }
            Ok::<_, NotServing>(tables)
        })
    }

    /// The number of rows of a map in a partition that this node leads.
    pub fn size_of(&self, map: MapId, partition: PartitionId) -> Result<u64> {
        let shared = &self.inner.shared;
        shared.read(partition, |reader| {
            self.check_before_scan(reader, map)?;
            let rows = reader.len(map)?;
            reader.check(shared.clock.mono_us())?;
            Ok::<_, NotServing>(rows as u64)
        })
    }

    /// Checks that a partition serves, and that a client would see no overdue row of the map there (protocol
    /// rule 108).
    fn check_before_scan(&self, reader: &Reader, map: MapId) -> std::result::Result<(), NotServing> {
        reader.check(self.inner.shared.clock.mono_us())?;
        reader.check_not_overdue(map)
    }

    /// The bytes of a map's rows in a partition that this node leads.
    pub fn bytes_of(&self, map: MapId, partition: PartitionId) -> Result<u64> {
        self.inner.shared.read(partition, |reader| reader.bytes(map))
    }

    /// The memory usage of a map in the partitions that this node leads.
    pub fn usage(&self, map: MapId) -> Result<MapUsage> {
        // Window states summarise each entity's past events for rolling features, and are kept in hidden
        // tables.
        let view = self.view();
        let plans = view.maps.get(&map).into_iter().flat_map(|map| map.plans());
        let window_states: Vec<MapId> = plans.map(|(id, _)| id.window_states()).collect();
        let mut usage = MapUsage::default();
        for partition in self.led() {
            usage += self.inner.shared.read(partition, |reader| {
                Ok::<_, NotServing>(MapUsage {
                    row_bytes: reader.bytes(map)?,
                    // A table of window states is missing until the entry that defines it commits.
                    entities: window_states.iter().map(|table| reader.len(*table).unwrap_or(0) as u64).sum(),
                    window_state_bytes: window_states
                        .iter()
                        .map(|table| reader.bytes(*table).unwrap_or(0))
                        .sum(),
                    ..MapUsage::default()
                })
            })?;
        }

        if let Some(pool) = view.memory_pools.get(&map) {
            usage.max_memory_share = pool.share();
            // A node that leads no partition has an empty share, but no write to reject.
            usage.is_full = pool.is_full() && self.led().next().is_some() && !view.caches.contains(&map);
        }
        Ok(usage)
    }

    /// The number of rows of a map in the partitions that this node leads.
    pub fn size(&self, map: MapId) -> Result<u64> {
        self.led().map(|partition| self.size_of(map, partition)).sum()
    }
}

/// One shard of a map within one partition.
#[derive(Clone, Debug)]
pub struct Shard {
    /// The replica that the shard was read from.
    pub replica: JoinId,
    /// The shard's rows.
    pub records: Vec<Record>,
    /// The cursor of the next shard; `None` after the last.
    pub next: Option<Cursor>,
}
