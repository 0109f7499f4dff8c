//! A partition is given up only when everybody who had its rows has restarted without all of them: nothing
//! else waives a promise.

use embergrid_catalog::{Configuration, FormerHolder, Replica};
use embergrid_types::PartitionId;

use super::{Oracles, Verdict, ensure};

/// One configuration follows another.
pub(crate) fn follows(
    oracles: &mut Oracles,
    now_us: u64,
    partition: PartitionId,
    before: &Configuration,
    after: &Configuration,
    is_alive: impl Fn(&Replica) -> bool,
) -> Verdict {
    ensure(!after.former.iter().any(FormerHolder::has_diverged), || {
        format!("partition {partition} has diverged: {after:?}")
    })?;
    if after.is_lost() && !before.is_lost() {
        let alive = before.in_sync.iter().chain(&before.eligible).find(|replica| is_alive(replica));
        ensure(alive.is_none(), || {
            format!("partition {partition} is given up while {alive:?} has its rows: {before:?}")
        })?;
        oracles.partitions[usize::from(partition.0)].lose(now_us);
    }
    if after.generation > before.generation {
        ensure(before.is_lost(), || format!("partition {partition} begins anew from {before:?}"))?;
        if after.start != Default::default() {
            super::recoveries::begin(oracles, partition, after)?;
        }
        oracles.partitions[usize::from(partition.0)].reset(after.generation, after.epoch);
        oracles.restart_context(partition, now_us)?;
    }
    Ok(())
}
