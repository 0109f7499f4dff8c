//! The newest writes to a map, read from the retained logs. Writes pay nothing for it.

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
    /// The partition time from which none is missing.
    pub since: Timestamp,
    /// The rows as they were written, with their times, newest first. A row whose score came later is listed
    /// again with that.
    pub rows: Vec<(Timestamp, Record)>,
}

impl Worker {
    /// The writes to a map from the time `since` on, for each partition that is served here. A busy partition
    /// gives its newest.
    pub fn recent_writes(&self, map: MapId, since: Timestamp) -> Vec<RecentWrites> {
        let max_changes = MAX_CHANGES / usize::from(self.placement.partition_count.max(1));
        let cores = self.units.iter().filter_map(|unit| Some(&unit.replica.as_ref()?.core));
        let writes = cores.filter(|core| core.is_serving()).map(|core| {
            let mut rows = Vec::new();
            let since = core
                .log()
                .writes_since(map, since, max_changes, |at, record| rows.push((at, record.clone())));
            RecentWrites { partition: core.partition(), since, rows }
        });
        writes.collect()
    }
}
