//! Partition scan: the rows of one partition that this node leads, shard by shard.

use std::vec;

use serde::{Deserialize, Serialize};

use embergrid_base::types::{Error, JoinId, Key, MapId, PartitionId, Result};
use embergrid_core::store::{Cursor, Record};
use embergrid_node::runtime::{Grid, Primaries};

/// The position of an interrupted scan: behind a row, in the order of keys within one shard. The order holds whatever is
/// written meanwhile, so that no row is returned twice and none is left out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ScanPosition {
    replica: JoinId,
    shard: Cursor,
    after: Key,
}

/// The order of rows within a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// As they are stored.
    Any,
    /// By key, as [`ScanPosition`] requires.
    ByKey,
}

/// A scan of one partition. Each replica cuts its rows into shards in its own way: a scan cannot continue at another one.
#[derive(Debug)]
pub(super) struct PartitionScan {
    partition: PartitionId,
    order: Order,
    replica: Option<JoinId>,
    /// The shard that is being read.
    shard: Cursor,
    /// The shard after it.
    next: Option<Cursor>,
    /// The rows of the shard that have not been returned.
    records: vec::IntoIter<Record>,
    /// The row that was returned last.
    last: Option<Record>,
}

impl PartitionScan {
    /// A scan from the first row on.
    pub(super) fn begin(partition: PartitionId, order: Order) -> Self {
        let (shard, next, records) = (Cursor::default(), Some(Cursor::default()), Vec::new().into_iter());
        PartitionScan { partition, order, replica: None, shard, next, records, last: None }
    }

    /// Continues an interrupted scan.
    pub(super) fn resume(
        grid: &Grid,
        map: MapId,
        partition: PartitionId,
        position: &ScanPosition,
    ) -> Result<Self> {
        let mut scan = PartitionScan::begin(partition, Order::ByKey);
        (scan.replica, scan.next) = (Some(position.replica), Some(position.shard));
        scan.next_shard(grid, map)?;
        let mut records: Vec<Record> = scan.records.collect();
        records.retain(|record| record.key() > position.after.packed());
        scan.records = records.into_iter();
        Ok(scan)
    }

    /// The next row of the shard that is being read.
    pub(super) fn next_record(&mut self) -> Option<&Record> {
        // The last row stays, for the position behind it.
        self.last = Some(self.records.next()?);
        self.last.as_ref()
    }

    /// Reads the next shard, if there is one.
    pub(super) fn next_shard(&mut self, grid: &Grid, map: MapId) -> Result<bool> {
        let Some(from) = self.next else { return Ok(false) };
        let mut shard = grid.scan(map, self.partition, from)?;
        if self.replica.is_some_and(|replica| replica != shard.replica) {
            return Err(Primaries::elsewhere(self.partition, Some(grid.me())));
        }
        if self.order == Order::ByKey {
            shard.records.sort_unstable_by(|a, b| a.key().cmp(b.key()));
        }
        self.replica = Some(shard.replica);
        (self.shard, self.next) = (from, shard.next);
        self.records = shard.records.into_iter();
        Ok(true)
    }

    /// Whether every row has been returned.
    pub(super) fn is_over(&self) -> bool {
        self.next.is_none() && self.records.len() == 0
    }

    /// The position behind the row that was returned last, of a scan that is [ordered by key](Order::ByKey).
    pub(super) fn position(&self) -> Result<ScanPosition> {
        match (self.replica, &self.last) {
            (Some(replica), Some(last)) => {
                Ok(ScanPosition { replica, shard: self.shard, after: Key::from_packed(last.key())? })
            }
            _ => Err(Error::internal("a scan was interrupted before its first row")),
        }
    }
}
