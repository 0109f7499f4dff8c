//! Rebuilds live window states from the stored rows, while writes go on (protocol rules 36 and 91).
//!
//! A *window state* is the summary of an entity's events from which its rolling features are read. A rebuild
//! replaces it by one that is folded from the rows. Events keep arriving meanwhile, and none may be lost or
//! counted twice:
//!
//! 1. The primary that holds the window states opens a *journal*, which records their new events.
//! 2. The job reads the events of the rows, and groups them into one *stream* for each window state.
//!    [`rolling`] does that for the map's own entity, and [`context`] for *sections*, the windows of other
//!    entities. If the map has an archive, they read the part of it that [`archived`] chooses.
//! 3. [`swap`] folds each stream, adds the journalled events that it lacks, and has the primary swap the
//!    result in.
//!
//! A backfill uses the same steps for the *series* (the parts of a window state) of features that were added,
//! and a verification uses the first two.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

mod archived;
mod context;
mod rolling;
pub(super) mod swap;

use std::sync::Arc;

use embergrid_catalog::{JobPart, JobStage, JobTask};
use embergrid_definitions::rolling::Horizons;
use embergrid_types::{Class, Error, Key, PartitionId, Result, Timestamp};

use super::{
    Pass,
    pace::TimeSlice,
    pass::Target,
    replay::{
        events::Pulled,
        streams::{Order, SortedStreams, StreamId, Streams},
    },
};
use crate::partition::{Barrier, BarrierPosition, JobWork, Rebuild, WorkReply};

/// Runs either stage of a rebuild job in the `open` partitions, those that have not finished it.
pub(super) async fn rebuild(pass: &Pass, open: &[PartitionId]) -> Result<()> {
    let JobTask::Rebuild { scope, .. } = &pass.job.task else {
        return Err(Error::internal("the job is no rebuild"));
    };

    // One stage rebuilds the window states of the map's own entity, which go by the map's id. The other stage
    // rebuilds those of the sections, which have ids of their own.
    let mut scope = scope.clone();
    if pass.job.stage == JobStage::RebuildRolling {
        scope.ids.retain(|id| *id == pass.job.map);
    } else {
        scope.ids.retain(|id| *id != pass.job.map);
    }

    let is_backfill = false;
    let rebuild = Rebuild::new(scope, is_backfill, pass.budget);
    match replace_states(pass, open, rebuild, |part| pass.host.report(part)).await {
        // Rows have expired whose events the windows still count, or a file cannot be used. That fails the
        // job, and does not just pause it.
        Err(expired) if expired.class == Class::Invalid => {
            pass.host.report(JobPart { failure: Some(expired.to_string()), ..JobPart::new(open[0]) });
            Ok(())
        }
        result => result,
    }
}

/// Replaces the window states of the map's own entity, or those of sections, in some partitions.
///
/// `report` is called for each partition that is finished, with the horizons of the events that were read. A
/// backfill leaves out the partitions that have no added series.
///
/// # Errors
/// A partition that has moved, or whose journal has overflowed, does not hold up the others. Its error is
/// returned when they are finished.
pub(super) async fn replace_states(
    pass: &Pass,
    open: &[PartitionId],
    rebuild: Rebuild,
    mut report: impl FnMut(JobPart),
) -> Result<()> {
    let streams = Streams::new(pass.host.scratch(), pass.budget, Order::EventTime);
    let Some(Collected { journals, parts, horizons, mut streams }) =
        collect(pass, open, &rebuild, streams).await?
    else {
        return Ok(());
    };

    // The rejected rows may be in a partition of another node, so the failure is reported for one of this
    // pass.
    if let Some(failed) = parts.iter().find_map(|part| failure_for_rejections(pass, part)) {
        report(JobPart { partition: open[0], ..failed });
        return Ok(());
    }

    let mut outcome = Ok(());
    for Journalled { target, journal, .. } in journals {
        match swap::fold_and_swap(&target, &journal, &mut streams).await {
            Ok(()) => {
                for part in parts.iter().filter(|part| part.partition == target.partition) {
                    report(JobPart { horizons: horizons.clone(), ..part.clone() });
                }
            }
            Err(error) if Pass::starts_over(&error) => outcome = Err(error),
            Err(error) => return Err(error),
        }
    }

    if let Err(error) = &outcome {
        pass.host.warn(&format!("failed to rebuild some partitions; starting them over: {error}"));
    }
    outcome
}

/// A partition whose primary records the new events of its window states.
pub(super) struct Journalled<'a> {
    pub(super) target: Target<'a>,
    /// The handle of its journal. The primary keeps a journal only as long as its handle lives.
    pub(super) journal: Arc<Rebuild>,
    /// The position at which the journal was opened.
    opened: BarrierPosition,
}

/// The events of the rows, and the journals of the events that have followed.
pub(super) struct Collected<'a> {
    /// In the order of their partitions, as the streams are.
    pub(super) journals: Vec<Journalled<'a>>,
    /// The counts of the rows in each partition that was read.
    pub(super) parts: Vec<JobPart>,
    /// The latest event times among the rows whose events the streams lack.
    pub(super) horizons: Horizons,
    pub(super) streams: SortedStreams,
}

/// Opens journals in the partitions, and then reads the events for their window states into `streams`.
/// Returns `None` if there is nothing to rebuild.
pub(super) async fn collect<'a>(
    pass: &'a Pass,
    partitions: &[PartitionId],
    rebuild: &Rebuild,
    streams: Streams,
) -> Result<Option<Collected<'a>>> {
    let mut streams = streams.by_partition(pass.partition_count);

    let is_own_entity = rebuild.scope.ids == [pass.job.map];
    let is_archived = pass.map()?.map.archive.is_some();

    let mut earlier_commit = None;
    if is_own_entity && is_archived {
        earlier_commit = Some(pass.sources().scan_archive_for_job(pass.job.map, None).await?.commit());
    }

    // The journals come first, so that every event that the rows do not show yet is journalled.
    let mut journals = Vec::new();
    for (target, _) in pass.await_writes(partitions).await? {
        let journal = Arc::new(rebuild.clone());
        let reply = target.submit(JobWork::OpenJournal(journal.clone())).await?;
        // A backfill gets another reply from a partition that has no added series.
        let WorkReply::Reached(opened) = reply else { continue };
        if !rebuild.is_backfill {
            keep_live_states(&target, rebuild, &mut streams).await?;
        }
        journals.push(Journalled { target, journal, opened });
    }
    if journals.is_empty() {
        return Ok(None);
    }
    journals.sort_by_key(|journalled| journalled.target.partition);

    let scope = &rebuild.scope;
    let since = if is_archived { archived::earliest_needed(pass, &journals, scope).await? } else { None };
    let pulled = match earlier_commit {
        Some(commit) => {
            rolling::collect_archived(pass, &journals, scope, since, commit, &mut streams).await?
        }
        None if is_own_entity => rolling::collect(pass, &journals, scope, &mut streams).await?,
        None => context::collect(pass, &journals, scope, since, &mut streams).await?,
    };
    check_unexpired(pass, &pulled).await?;

    let Pulled { parts, mut horizons, .. } = pulled;
    archived::add_skipped(&mut horizons, scope, since);
    Ok(Some(Collected { journals, parts, horizons, streams: streams.finish().await? }))
}

/// Opens a stream for each live window state in the scope. If no row has an event for the entity, its stream
/// stays empty, and the swap then drops the state.
async fn keep_live_states(target: &Target<'_>, rebuild: &Rebuild, streams: &mut Streams) -> Result<()> {
    let ids: Vec<_> =
        target.map.plans().map(|(id, _)| id).filter(|id| rebuild.scope.ids.contains(id)).collect();

    let mut slice = TimeSlice::default();
    for id in ids {
        for state in target.records(id.window_states())? {
            if rebuild.scope.contains(id, state.key()) {
                streams.keep(&StreamId(id, Key::from_packed(state.key())?));
            }
            slice.spend(0).await;
            streams.make_room().await?;
        }
    }
    Ok(())
}

/// Fails as `invalid` if an event that is not too late could still count a row that no longer exists. A
/// forced rebuild and the other kinds of jobs skip this check.
async fn check_unexpired(pass: &Pass, pulled: &Pulled) -> Result<()> {
    let JobTask::Rebuild { scope, force: false, .. } = &pass.job.task else { return Ok(()) };

    let now = pass.time().await?;
    for (id, plan) in pass.map()?.plans().filter(|(id, _)| scope.ids.contains(id)) {
        let Some(horizon) = pulled.horizons.get(id) else { continue };
        let until = Timestamp(horizon.0.saturating_add(plan.layout.reach_ms()));
        if until > now {
            return Err(Error::invalid(format!(
                "rows may have expired that the windows count until {until}; `embergrid job rebuild MAP \
                 --force` rebuilds without them"
            )));
        }
    }
    Ok(())
}

/// Returns the report that fails a rebuild if any row was *rejected*, which means that no event could be
/// derived from it. The rebuilt states would lack that event. A forced rebuild and a backfill go on without
/// such rows.
fn failure_for_rejections(pass: &Pass, part: &JobPart) -> Option<JobPart> {
    let is_strict = matches!(pass.job.task, JobTask::Rebuild { force: false, .. });
    if !is_strict || part.tally.rejected == 0 {
        return None;
    }

    let failure = "some rows give no event: correct them, or rebuild without them with `embergrid job \
                   rebuild MAP --force`";
    Some(JobPart { failure: Some(failure.to_owned()), ..part.clone() })
}

/// Waits for a barrier in any partition, also one whose primary is on another node.
async fn barrier(pass: &Pass, source: PartitionId, barrier: Barrier) -> Result<BarrierPosition> {
    pass.retry(|| pass.host.barrier(source, pass.job.map, barrier)).await?.into_position()
}
