//! The window states of sections, whose rows are in all partitions. Each event is in the rows that are pulled, in the journal, or
//! in both; or it arrives after the swap, and is in neither.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_base::{
    mutant::Mutant,
    topology::partition_of,
    types::{PartitionId, Result},
};

use super::{barrier, check_unexpired, failure_for_refusals, keep_live_states, swap::fold_and_swap};
use crate::{
    catalog::JobPart,
    job::{
        Pass,
        replay::{
            events::{Wanted, pull},
            streams::Streams,
        },
    },
    partition::{Barrier, JobWork, Rebuild},
};

/// Rebuilds the open partitions of a node, in one pass for each range of entities that fits the memory budget. One that has moved,
/// or whose journal has overflowed, does not hold up the others.
pub(super) async fn rebuild(pass: &Pass, open: &[PartitionId], rebuild: Rebuild) -> Result<()> {
    let mut targets = Vec::from_iter(pass.await_writes(open).await?.into_iter().map(|(target, _)| target));
    let (mut streams, mut outcome) = (Streams::new(0, pass.budget), Ok(()));
    while !targets.is_empty() {
        let mut journals = Vec::new();
        for target in &targets {
            let journal = Arc::new(rebuild.clone());
            target.submit(JobWork::OpenJournal(journal.clone())).await?;
            keep_live_states(target, &rebuild, &mut streams).await?;
            journals.push(journal);
        }
        let wanted = Wanted::Sent {
            scope: rebuild.scope.clone(),
            targets: targets.iter().map(|target| target.partition).collect(),
            level: pass.map()?.map.level(),
        };
        let parts = pull_all(pass, &wanted, &mut streams).await?;
        if let Some(failed) = parts.iter().find_map(|part| failure_for_refusals(pass, part)) {
            pass.host.report(JobPart { partition: open[0], ..failed });
            return Ok(());
        }
        let mut by_target = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (id, stream) in streams.drain() {
            by_target.entry(partition_of(&id.1, pass.partition_count)).or_default().insert(id, stream);
        }
        let has_next = streams.begin_next_pass();
        for (target, journal) in std::mem::take(&mut targets).into_iter().zip(journals) {
            let own = by_target.remove(&target.partition).unwrap_or_default();
            match fold_and_swap(&target, &journal, own).await {
                Ok(()) if has_next => targets.push(target),
                Ok(()) => pass.host.report(parts[usize::from(target.partition.0)].clone()),
                Err(error) => outcome = Err(error),
            }
        }
    }
    outcome.inspect_err(|error| {
        pass.host.warn(&format!("failed to rebuild some partitions; starting them over: {error}"))
    })
}

/// Pulls the events of all partitions, and waits until they are delivered: one that arrived after the swap would count twice.
async fn pull_all(pass: &Pass, wanted: &Wanted, streams: &mut Streams) -> Result<Vec<JobPart>> {
    let mut parts = Vec::new();
    for source in (0..pass.partition_count).map(PartitionId) {
        parts.push(pull(pass, source, wanted, pass.time().await?, streams).await?);
        check_unexpired(pass, source).await?;
        if !Mutant::RebuildOvertakesDeliveries.is_on() {
            barrier(pass, source, Barrier::Delivered(barrier(pass, source, Barrier::Committed).await?))
                .await?;
        }
    }
    Ok(parts)
}
