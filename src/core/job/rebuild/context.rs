//! The window states of sections, whose rows are in all partitions. Each event is in the rows that are pulled, in the journal, or
//! in both; or it arrives after the swap, and is in neither.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_base::{
    mutant::Mutant,
    topology::partition_of_packed,
    types::{PartitionId, Result},
};

use super::{barrier, check_unexpired, swap::fold_and_swap};
use crate::{
    catalog::JobPart,
    job::{
        Pass,
        pace::Turn,
        pass::Target,
        replay::{
            events::{Wanted, pull, stream_name},
            streams::{Stream, Streams},
        },
    },
    partition::{Barrier, JobWork, Rebuild},
};

/// Rebuilds the open partitions of a node, in one pass for each range of entities that fits the memory budget.
pub(super) async fn rebuild(pass: &Pass, open: &[PartitionId], rebuild: Rebuild) -> Result<()> {
    let targets: Vec<_> = open.iter().map(|partition| pass.target(*partition)).collect::<Result<_>>()?;
    let wanted = Wanted::Sent {
        scope: rebuild.scope.clone(),
        targets: open.iter().copied().collect(),
        level: pass.map()?.map.level(),
    };
    let (rebuild, mut streams) = (Arc::new(rebuild), Streams::new(0, pass.budget));
    loop {
        for target in &targets {
            target.submit(JobWork::OpenJournal(rebuild.clone())).await?;
            keep_live_states(target, &rebuild, &mut streams).await?;
        }
        let parts = pull_all(pass, &wanted, &mut streams).await?;
        let mut by_target = BTreeMap::<_, Vec<Stream>>::new();
        for stream in streams.drain() {
            by_target
                .entry(partition_of_packed(&stream.entity, pass.partition_count))
                .or_default()
                .push(stream);
        }
        let is_last = !streams.begin_next_pass();
        for target in &targets {
            fold_and_swap(target, &rebuild, by_target.remove(&target.partition).unwrap_or_default()).await?;
            if is_last {
                pass.host.report(parts[usize::from(target.partition.0)].clone());
            }
        }
        if is_last {
            return Ok(());
        }
    }
}

/// Gives each live window state a stream, so that it goes if no row has an event for it.
async fn keep_live_states(target: &Target<'_>, rebuild: &Rebuild, streams: &mut Streams) -> Result<()> {
    let (Some(enricher), mut turn) = (&target.map.enricher, Turn::default()) else { return Ok(()) };
    for section in &enricher.sections {
        let id = enricher.map.section(section.number);
        let states =
            if rebuild.scope.ids.contains(&id) { target.records(id.window_states())? } else { continue };
        for state in states {
            if rebuild.scope.contains(id, state.key()) {
                streams.keep(&stream_name(Some(section.number), state.key()));
            }
            turn.spend(0).await;
        }
    }
    Ok(())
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
