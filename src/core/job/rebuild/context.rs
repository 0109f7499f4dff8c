//! The window states of sections, whose rows are in all partitions. Each event is in the rows that are pulled, in the journal, or
//! in both; or it arrives after the swap, and is in neither.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_base::{
    mutant::Mutant,
    topology::partition_of_packed,
    types::{PartitionId, Result},
};

use super::{barrier, check_unexpired, failure_for_refusals, swap::fold_and_swap};
use crate::{
    catalog::JobPart,
    job::{
        Pass,
        pace::TimeSlice,
        pass::Target,
        replay::{
            events::{Wanted, pull, stream_name},
            streams::{Stream, Streams},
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
        let (mut by_target, has_next) = (by_partition(pass, streams.drain()), streams.begin_next_pass());
        for (target, journal) in std::mem::take(&mut targets).into_iter().zip(journals) {
            let swapped =
                fold_and_swap(&target, &journal, by_target.remove(&target.partition).unwrap_or_default())
                    .await;
            match swapped {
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

fn by_partition(pass: &Pass, streams: Vec<Stream>) -> BTreeMap<PartitionId, Vec<Stream>> {
    let mut grouped = BTreeMap::<_, Vec<_>>::new();
    for stream in streams {
        grouped.entry(partition_of_packed(&stream.entity, pass.partition_count)).or_default().push(stream);
    }
    grouped
}

/// Gives each live window state a stream, so that it goes if no row has an event for it.
async fn keep_live_states(target: &Target<'_>, rebuild: &Rebuild, streams: &mut Streams) -> Result<()> {
    let (Some(enricher), mut slice) = (&target.map.enricher, TimeSlice::default()) else { return Ok(()) };
    for section in &enricher.sections {
        let id = enricher.map.section(section.number);
        let states =
            if rebuild.scope.ids.contains(&id) { target.records(id.window_states())? } else { continue };
        for state in states {
            if rebuild.scope.contains(id, state.key()) {
                streams.keep(&stream_name(Some(section.number), state.key()));
            }
            slice.spend(0).await;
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
