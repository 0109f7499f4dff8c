//! Read access to one table, for queries and jobs.
//!
//! [`Reader::read_table`] lets its caller make any number of reads in one map of a partition, and checks the
//! primary's *lease*, its time-limited right to serve, once for all of them. Unlike [`Reader::read`], these
//! reads do not count as uses of the rows. So a query protects no row from eviction, or from expiring after
//! the map's `max_idle`.

use std::sync::{Arc, atomic::Ordering};

use embergrid_types::MapId;

use super::{
    AffinityIndex, NotServing, Reader, Record, TableScan,
    table::{Seed, Table},
};

/// The committed rows of one map in one partition.
#[derive(Clone)]
pub struct TableReader {
    table: Arc<Table>,
    seed: Seed,
}

impl Reader {
    /// Runs `read` on a map's table.
    ///
    /// As in [`Reader::read`], the lease must have begun before the read, and must be valid after it.
    /// `now_mono_us` reads the monotonic clock for that second check.
    pub fn read_table<T>(
        &self,
        map: MapId,
        read: impl FnOnce(&TableReader) -> T,
        now_mono_us: impl FnOnce() -> u64,
    ) -> Result<T, NotServing> {
        self.begun()?;

        let table = self.shared.tables.read().get(&map).cloned().ok_or(NotServing::NoMap)?;
        let found = read(&TableReader { table, seed: self.shared.seed });

        self.check(now_mono_us())?;
        Ok(found)
    }
}

impl TableReader {
    /// The row of a packed key.
    pub fn find(&self, key: &[u8]) -> Option<Record> {
        self.table.find(self.seed.hash(key), key)
    }

    /// All rows, in no particular order.
    pub fn rows(&self) -> Vec<Record> {
        self.table.rows()
    }

    /// Begins a scan of a map's rows, which may go on after the lease has ended.
    ///
    /// The table was up to date when the lease was checked, and only committed entries change it afterwards.
    /// A replica that is filled again gets other tables. So every row that the scan returns was the present
    /// one at some moment of the scan.
    pub fn scan(&self) -> TableScan {
        TableScan::new(self.table.clone())
    }

    /// Whether the key of any row has an affinity, a part that chooses its partition.
    pub fn has_affinities(&self) -> bool {
        self.table.has_affinities()
    }

    /// In a table of window states, the number of leading series (aggregated values) that need no backfill.
    /// The records that are read after this call have all events of those series.
    pub(crate) fn ready_series(&self) -> usize {
        self.table.ready_series.load(Ordering::Acquire)
    }

    /// The index of the rows by affinity, if the map declares one.
    pub fn index(&self) -> Option<&AffinityIndex> {
        self.table.index()
    }
}
