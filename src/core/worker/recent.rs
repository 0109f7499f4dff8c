//! The newest writes to a map, from which the service draws samples of its rows.
//!
//! They are read on request from the log entries that each primary retains in memory anyway, so writes pay
//! nothing for this.

use embergrid_types::{MapId, PartitionId, Timestamp};

use super::Worker;
use crate::store::Record;

/// The most changes that one request looks at, over all partitions of the cluster. The worker serves no write
/// meanwhile.
const MAX_CHANGES: usize = 65_536;

/// The newest writes to a map in one partition.
#[derive(Clone, Debug)]
pub struct RecentWrites {
    /// The partition.
    pub partition: PartitionId,
    /// The partition time from which no write is missing. It is later than the requested time if the log or
    /// the limit on changes ended first.
    pub since: Timestamp,
    /// The rows as they were written, with their times, newest first. A row whose score came later is listed
    /// again with that score.
    pub rows: Vec<(Timestamp, Record)>,
}

impl Worker {
    /// The writes to a map from the time `since` on, for each partition whose primary serves here. A busy
    /// partition gives only its newest.
    pub fn recent_writes(&self, map: MapId, since: Timestamp) -> Vec<RecentWrites> {
        let max_changes = MAX_CHANGES / usize::from(self.placement.partition_count.max(1));

        let mut writes = Vec::new();
        for replica in self.units.iter().filter_map(|unit| unit.replica.as_ref()) {
            let core = &replica.core;
            if !core.is_serving() {
                continue;
            }

            let mut rows = Vec::new();
            let complete_since =
                core.log().writes_since(map, since, max_changes, |time, row| rows.push((time, row.clone())));
            writes.push(RecentWrites { partition: core.partition(), since: complete_since, rows });
        }
        writes
    }
}
