//! A recovery takes the newest copy that the disks of the in-sync replicas had, and no version recurs
//! (protocol rules 41 and 42).

use std::{collections::BTreeMap, sync::Arc};

use embergrid_catalog::Configuration;
use embergrid_core::partition::Entry;
use embergrid_types::{PartitionId, Position};

use super::{Oracles, Verdict, ensure};

/// What is known of the copies on disks.
#[derive(Default)]
pub(crate) struct Recoveries {
    /// The last committed entry that a disk had when all nodes were down.
    pub(crate) floors: BTreeMap<PartitionId, Position>,
    /// By their ends.
    offers: BTreeMap<(PartitionId, Position), OfferedLog>,
}

/// The log of a former holder.
#[derive(Clone, Debug, Default)]
pub(crate) struct OfferedLog {
    pub(crate) committed: Position,
    pub(crate) tail: Vec<Arc<Entry>>,
}

impl Recoveries {
    pub(crate) fn offered(&mut self, partition: PartitionId, log: OfferedLog) {
        let end = log.tail.last().map_or(log.committed, |entry| entry.position);
        self.offers.insert((partition, end), log);
    }
}

/// A generation begins by a recovery.
pub(super) fn begin(oracles: &mut Oracles, partition: PartitionId, held: &Configuration) -> Verdict {
    let Oracles { partitions, recoveries, requests, views, .. } = oracles;
    let history = &mut partitions[usize::from(partition.0)];
    let start = held.start;
    let floor = recoveries.floors.remove(&partition);
    ensure(start.inherited >= floor, || {
        format!("partition {partition} is recovered from {start:?}, and a disk had {floor:?}")
    })?;
    let last = history.last().unwrap_or_default();
    ensure(start.seq >= last.seq, || {
        format!("versions recur: partition {partition} was at {last}, and goes on from {start:?}")
    })?;
    let log = start.inherited.map(|end| recoveries.offers[&(partition, end)].clone());
    history.inherit(held.first_position(), &log.unwrap_or_default(), requests, views)
}
