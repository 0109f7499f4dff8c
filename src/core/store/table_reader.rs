//! The reads of a query in one table. None counts as a use of a row, against its eviction or its `max_idle`.

use std::sync::Arc;

use embergrid_types::MapId;

use super::{
    AffinityIndex, NotServing, Reader, Record,
    table::{Seed, Table},
};

/// The committed rows of one map in one partition.
pub struct TableReader {
    table: Arc<Table>,
    seed: Seed,
}

impl Reader {
    /// Runs `read` on a map's table, and checks the lease as [`Reader::read`] does.
    pub fn read_table<T>(
        &self,
        map: MapId,
        read: impl FnOnce(&TableReader) -> T,
        now_mono_us: impl FnOnce() -> u64,
    ) -> Result<T, NotServing> {
        self.begun()?;
        let table = self.shared.tables.read().get(&map).cloned().ok_or(NotServing::NoMap)?;
        let found = read(&TableReader { table, seed: self.shared.seed });
        self.check(now_mono_us()).map(|()| found)
    }
}

impl TableReader {
    /// The row of a packed key.
    pub fn find(&self, key: &[u8]) -> Option<Record> {
        self.table.find(self.seed.hash(key), key)
    }

    /// The number of rows.
    pub fn row_count(&self) -> usize {
        self.table.len()
    }

    /// All rows, in no order.
    pub fn rows(&self) -> Vec<Record> {
        self.table.rows()
    }

    /// Whether the key of any row has an affinity.
    pub fn has_affinities(&self) -> bool {
        self.table.has_affinities()
    }

    /// The index, if the map declares one.
    pub fn index(&self) -> Option<&AffinityIndex> {
        self.table.index()
    }
}
