//! Reads all rows of a map in one partition that this node leads. They come one shard (a part of the
//! replica's table) at a time, so that the caller can yield in between.

use embergrid_core::{
    store::{Cursor, Record},
    worker::Primaries,
};
use embergrid_node::runtime::Grid;
use embergrid_types::{JoinId, MapId, PartitionId, Result};

/// A scan in no order. Each replica cuts its rows into shards in its own way, so work that must continue at
/// another one takes a [`ScanCursor`](embergrid_core::query::ScanCursor) instead.
#[derive(Debug)]
pub(crate) struct PartitionScan {
    map: MapId,
    partition: PartitionId,
    /// Identifies the replica at which the scan began; `None` before the first shard.
    replica: Option<JoinId>,
    next: Option<Cursor>,
}

impl PartitionScan {
    pub(crate) fn new(map: MapId, partition: PartitionId) -> Self {
        PartitionScan { map, partition, replica: None, next: Some(Cursor::default()) }
    }

    /// The rows of the next shard; none after the last.
    pub(crate) fn next_shard(&mut self, grid: &Grid) -> Result<Option<Vec<Record>>> {
        let Some(from) = self.next else { return Ok(None) };
        let shard = grid.scan(self.map, self.partition, from)?;
        // The cursor is valid only in the replica at which the scan began.
        if *self.replica.get_or_insert(shard.replica) != shard.replica {
            return Err(Primaries::elsewhere(self.partition, Some(grid.me())));
        }

        self.next = shard.next;
        Ok(Some(shard.records))
    }
}
