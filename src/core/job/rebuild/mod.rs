//! Rebuilds live window states from rows, while writes go on (protocol rules 36 and 91).

mod context;
mod rolling;
pub(super) mod swap;

use std::{collections::BTreeMap, sync::Arc};

use embergrid_base::topology::partition_of;
use embergrid_catalog::{JobPart, JobStage, JobTask};
use embergrid_types::{Class, Error, Key, PartitionId, Result};

use super::{
    Pass,
    pace::TimeSlice,
    pass::Target,
    replay::streams::{ALL_HASHES, Order, Stream, StreamId, Streams},
};
use crate::partition::{Barrier, JobWork, Mark, Rebuild, WorkReply};

/// Runs either stage of a rebuild.
pub(super) async fn rebuild(pass: &Pass, open: &[PartitionId]) -> Result<()> {
    let JobTask::Rebuild { scope, .. } = &pass.job.task else {
        return Err(Error::internal("the job is no rebuild"));
    };
    let mut scope = scope.clone();
    let is_rolling = pass.job.stage == JobStage::RebuildRolling;
    scope.ids.retain(|id| (*id == pass.job.map) == is_rolling);
    match replace_states(pass, open, Rebuild::new(scope, false, pass.budget), |part| pass.host.report(part))
        .await
    {
        Err(expired) if expired.class == Class::Invalid => {
            pass.host.report(JobPart { failure: Some(expired.to_string()), ..JobPart::new(open[0]) });
            Ok(())
        }
        result => result,
    }
}

/// Rebuilds the own entity in one partition, or sections in several, with new journals for each range of
/// entities that fits the memory budget. A partition that has moved, or whose journal has overflowed, does
/// not hold up the others. A backfill without added series reports nothing.
pub(super) async fn replace_states(
    pass: &Pass,
    open: &[PartitionId],
    rebuild: Rebuild,
    mut report: impl FnMut(JobPart),
) -> Result<()> {
    let mut targets = Vec::from_iter(pass.await_writes(open).await?.into_iter().map(|(target, _)| target));
    let mut streams = Streams::new(ALL_HASHES, pass.budget, Order::EventTime);
    let mut outcome = Ok(());
    while !targets.is_empty() {
        let Some(CollectedRange { journals, parts, streams: mut by_target }) =
            collect_range(pass, &targets, &rebuild, &mut streams).await?
        else {
            return Ok(());
        };
        if let Some(failed) = parts.iter().find_map(|part| failure_for_refusals(pass, part)) {
            report(JobPart { partition: open[0], ..failed });
            return Ok(());
        }
        let has_next = streams.begin_next_pass();
        for (target, journal) in std::mem::take(&mut targets).into_iter().zip(journals) {
            let at = target.partition;
            match swap::fold_and_swap(&target, &journal, by_target.remove(&at).unwrap_or_default()).await {
                Ok(()) if has_next => targets.push(target),
                Ok(()) => parts.iter().filter(|part| part.partition == at).cloned().for_each(&mut report),
                Err(error) => outcome = Err(error),
            }
        }
    }
    outcome.inspect_err(|error| {
        pass.host.warn(&format!("failed to rebuild some partitions; starting them over: {error}"))
    })
}

/// The events of one range of entities, and the journals of the events that have followed.
pub(super) struct CollectedRange {
    /// One for each target.
    pub(super) journals: Vec<Arc<Rebuild>>,
    /// The counts of the rows in each partition that was read.
    pub(super) parts: Vec<JobPart>,
    /// By the partition of their window states.
    pub(super) streams: BTreeMap<PartitionId, BTreeMap<StreamId, Stream>>,
}

/// Opens new journals, and then reads the events of as many entities as fit into `streams`. None if there is
/// nothing to rebuild.
pub(super) async fn collect_range(
    pass: &Pass,
    targets: &[Target<'_>],
    rebuild: &Rebuild,
    streams: &mut Streams,
) -> Result<Option<CollectedRange>> {
    let mut journals = Vec::new();
    let mut opened = Vec::new();
    for target in targets {
        let journal = Arc::new(rebuild.clone());
        let reply = target.submit(JobWork::OpenJournal(journal.clone())).await?;
        let WorkReply::Reached(mark) = reply else { return Ok(None) };
        if !rebuild.is_backfill {
            keep_live_states(target, rebuild, streams).await?;
        }
        journals.push(journal);
        opened.push(mark);
    }

    let is_own_entity = rebuild.scope.ids == [pass.job.map];
    let parts = if is_own_entity {
        vec![rolling::collect(&targets[0], opened[0], &rebuild.scope, streams).await?]
    } else {
        context::collect(pass, targets, &rebuild.scope, streams).await?
    };

    let mut by_partition = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (id, stream) in streams.drain() {
        let home =
            if is_own_entity { targets[0].partition } else { partition_of(&id.1, pass.partition_count) };
        by_partition.entry(home).or_default().insert(id, stream);
    }
    Ok(Some(CollectedRange { journals, parts, streams: by_partition }))
}

/// Gives each live window state a stream, so that it goes if no row has an event for it.
async fn keep_live_states(target: &Target<'_>, rebuild: &Rebuild, streams: &mut Streams) -> Result<()> {
    let mut slice = TimeSlice::default();
    for (id, _) in Vec::from_iter(target.map.plans().filter(|(id, _)| rebuild.scope.ids.contains(id))) {
        for state in target.records(id.window_states())? {
            if rebuild.scope.contains(id, state.key()) {
                streams.keep(&StreamId(id, Key::from_packed(state.key())?));
            }
            slice.spend(0).await;
        }
    }
    Ok(())
}

/// Fails as `invalid` if the rows that were read from a partition may lack events, unless the job is forced.
async fn check_unexpired(pass: &Pass, source: PartitionId) -> Result<()> {
    if let JobTask::Rebuild { scope, force: false, .. } = &pass.job.task {
        for id in &scope.ids {
            barrier(pass, source, Barrier::Unexpired(*id)).await?;
        }
    }
    Ok(())
}

/// The report that ends a rebuild before it loses the events of refused rows; none if there are none, or it
/// is forced.
fn failure_for_refusals(pass: &Pass, part: &JobPart) -> Option<JobPart> {
    let fails = matches!(pass.job.task, JobTask::Rebuild { force: false, .. }) && part.tally.refused > 0;
    let failure = "some rows give no event: correct them, or rebuild without them with `--force`";
    fails.then(|| JobPart { failure: Some(failure.to_owned()), ..part.clone() })
}

async fn barrier(pass: &Pass, source: PartitionId, barrier: Barrier) -> Result<Mark> {
    pass.retry(|| pass.host.barrier(source, pass.job.map, barrier)).await?.into_mark()
}
