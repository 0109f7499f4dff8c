//! The second stage of a backfill: drives one [`WindowReplay`] for the partitions that this node leads.

use std::{collections::HashSet, sync::Arc};

use super::{pass::RETRY, remote, reports::Reports, work::Target};
use crate::runtime::Grid;
use embergrid_base::types::{Error, PartitionId, Result, RowVersion};
use embergrid_core::{
    catalog::Job,
    partition::{AmendStep, MapView, ReplayMode, ReplayResults, ReplayStatus, RowCounts, WindowReplay},
    store::Record,
};

/// The bounds of the memory for the events of one pass, and again for the values of the rows, in bytes.
const MIN_BUDGET: u64 = 16 << 20;
const MAX_BUDGET: u64 = 512 << 20;
/// The job stops waiting for scores if none comes for so many microseconds. The rows stay marked, and get them later.
const SCORES_STALL_US: u64 = 15_000_000;

/// Replays as many of the open partitions as fit the memory budget, and reports each when it is finished. One that fails, for
/// example because it has moved, does not hold up the others.
pub(super) async fn replay(
    grid: Grid,
    job: Arc<Job>,
    open: Vec<PartitionId>,
    reports: Arc<Reports>,
) -> Result<()> {
    // The catalog that has begun this stage has also made the features ready.
    grid.adopt(grid.catalog().version).await?;
    let dropped = || Error::not_found("the map was dropped");
    let view = grid.view().maps.get(&job.map).ok_or_else(dropped)?.clone();
    let is_recompute = job.replay().is_some_and(|replay| replay.recompute);
    let mode = if is_recompute { ReplayMode::Recompute } else { ReplayMode::Fill };
    let (shared, budget) = (&grid.inner.shared, budget(&grid));
    let mut replay = WindowReplay::new(view.clone(), mode, budget)?;
    let mut barriers = Vec::new();
    for partition in open {
        barriers.push(take_barrier(&grid, view.clone(), partition).await);
    }
    let (mut targets, mut bytes, mut outcome) = (Vec::new(), 0, Ok(()));
    for barrier in barriers {
        match barrier.and_then(|(target, barrier)| Ok((target.rows()?, target, barrier))) {
            Ok((rows, target, barrier)) => {
                let now = shared.now().wall.known()?;
                let added;
                (added, replay) =
                    shared.in_background(move || (replay.add_partition(rows, barrier, now), replay)).await?;
                targets.push(target);
                bytes += added;
            }
            Err(error) => outcome = Err(error),
        }
        if bytes >= budget {
            break;
        }
    }
    let is_remote = |partition: &PartitionId| targets.iter().all(|target| target.partition != *partition);
    let others: Vec<_> = grid.partitions().filter(is_remote).collect();
    let mut is_scoring = true;
    for (target, results) in targets.iter().zip(compute(&grid, replay, &others).await?) {
        match store(&grid, target, results, &mut is_scoring).await {
            Ok(counts) => reports.add(&job, target.report(counts)),
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}

/// A quarter of the memory that this node has left.
fn budget(grid: &Grid) -> usize {
    let left =
        grid.memory().get(&grid.me()).and_then(|memory| Some(memory.limit?.saturating_sub(memory.used)));
    left.map_or(MAX_BUDGET, |left| (left / 4).clamp(MIN_BUDGET, MAX_BUDGET)) as usize
}

async fn take_barrier(
    grid: &Grid,
    view: Arc<MapView>,
    partition: PartitionId,
) -> Result<(Target, RowVersion)> {
    grid.check_capacity(partition)?;
    let target = Target::of(grid, view, partition)?;
    let version = target.amend(&AmendStep::Barrier).await?.version.unwrap_or_default();
    Ok((target, version))
}

/// Runs the replay to its end, with the events of the `others`.
async fn compute(
    grid: &Grid,
    mut replay: WindowReplay,
    others: &[PartitionId],
) -> Result<Vec<ReplayResults>> {
    let shared = &grid.inner.shared;
    loop {
        let status;
        (status, replay) = shared.in_background(move || (replay.advance(), replay)).await?;
        match status {
            ReplayStatus::Working => {}
            ReplayStatus::NeedsEvents => {
                for partition in others {
                    replay = add_events(grid, replay, *partition).await?;
                }
            }
            ReplayStatus::Done => return shared.in_background(move || replay.into_results()).await,
        }
    }
}

async fn add_events(grid: &Grid, mut replay: WindowReplay, partition: PartitionId) -> Result<WindowReplay> {
    let mut next = Some(0);
    while let Some(cursor) = next {
        let page = remote::pull_events(grid, partition, replay.query(), cursor).await?;
        next = page.next;
        let add = move || {
            replay.add_page(&page);
            replay
        };
        replay = grid.inner.shared.in_background(add).await?;
    }
    Ok(replay)
}

/// Submits the results of a partition, and waits for their scores while `is_scoring`.
async fn store(
    grid: &Grid,
    target: &Target,
    mut results: ReplayResults,
    is_scoring: &mut bool,
) -> Result<RowCounts> {
    loop {
        let (wanted, step);
        (wanted, results) = target.shared.in_background(move || (results.next_lookups(), results)).await?;
        let Some(wanted) = wanted else { break };
        let found = remote::read_rows(grid, &wanted).await?;
        (step, results) = target.shared.in_background(move || (results.step(&found), results)).await?;
        target.amend(&step?).await?;
    }
    *is_scoring = *is_scoring && await_scores(target).await?;
    Ok(results.counts)
}

/// Waits for the scores that the rows of a partition are owed now, which also keeps its rescore queue short. Returns false if
/// scoring makes no progress.
async fn await_scores(target: &Target) -> Result<bool> {
    let (mut owed, clock) = (unscored(target).await?, &target.shared.clock);
    let (mut backoff, mut progressed_us) = (RETRY, clock.mono_us());
    while !owed.is_empty() {
        if clock.mono_us() > progressed_us + SCORES_STALL_US {
            let (map, rows) = (&target.map.map.name, owed.len());
            tracing::warn!(%map, rows, "failed to score replayed rows in time; the job goes on without waiting");
            return Ok(false);
        }
        tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).await;
        let (before, still) = (owed.len(), unscored(target).await?);
        owed.retain(|version| still.contains(version));
        if owed.len() < before {
            progressed_us = clock.mono_us();
        }
    }
    Ok(true)
}

/// The versions of the rows that are owed scores. A row that is written again gets another, so live writes starve nobody.
async fn unscored(target: &Target) -> Result<HashSet<RowVersion>> {
    let partition = target.clone();
    let scan = move || -> Result<HashSet<RowVersion>> {
        Ok(partition.rows()?.iter().filter(|row| row.unscored()).map(Record::row_version).collect())
    };
    target.shared.in_background(scan).await?
}
