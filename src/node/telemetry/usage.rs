//! The memory that a map takes.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

/// The rows and the histories of a map in some partitions, without what the tables and the allocator add.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapUsage {
    /// The bytes of its rows.
    pub row_bytes: u64,
    /// The entities that have a history.
    pub entities: u64,
    /// The bytes of those histories.
    pub history_bytes: u64,
}

impl AddAssign for MapUsage {
    fn add_assign(&mut self, other: MapUsage) {
        self.row_bytes += other.row_bytes;
        self.entities += other.entities;
        self.history_bytes += other.history_bytes;
    }
}
