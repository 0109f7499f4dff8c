//! The memory that a map takes.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

/// The size of a map's rows and histories in some partitions, excluding the overhead of hash tables and the
/// allocator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapUsage {
    /// The bytes of its rows.
    pub row_bytes: u64,
    /// The histories of entities, those of its context included.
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
