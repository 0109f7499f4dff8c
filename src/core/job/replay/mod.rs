//! The replay, the second stage of a backfill: gives stored rows the values that they would have been served
//! (protocol rule 67).
//!
//! Rows lack such values if a feature was added after them, or if they were loaded as history. The live
//! *window states*, the summaries of each entity's events, cannot supply them, because they have moved on. So
//! the replay folds the events of all partitions into window states of its own, in the order in which they
//! became known, and lets each row read them at its place in that order.
//!
//! - [`events`] derives the events from stored rows, also from those on other nodes.
//! - [`streams`] groups and orders them, within a memory budget. [`spill`] and [`filter`] serve that.
//! - [`lookups`] adds the events of other maps, whose windows the rows look up.
//! - [`survey`] and [`unscored`] find the times for which the rows of such a map determine its windows.
//! - [`windows`] folds them, and computes the values of the rows.
//! - [`archived`] adds the rows of an archive, and [`history`] computes their values for an export.
//! - [`completion`] selects the values that a row takes, and [`results`] stores them.
//! - [`retrieval`] replays the events for reads that come from a client, and stores nothing.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

pub(super) mod archived;
mod completion;
pub(super) mod events;
mod filter;
pub(super) mod history;
pub(super) mod lookups;
pub(crate) mod results;
pub(super) mod retrieval;
pub(super) mod spill;
pub(super) mod streams;
mod survey;
mod unscored;
pub(crate) mod windows;

use std::collections::HashSet;

use embergrid_types::{PartitionId, Result, RowVersion};

use self::windows::WindowReplay;
use super::{
    pace::yield_now,
    pass::{Pass, Target},
    retry::RETRY,
};
use crate::{partition::ReplayMode, store::Record};

/// The job stops waiting for scores if none comes for this many microseconds. The scores stay pending, and
/// the rows get them later.
const SCORES_STALL_US: u64 = 15_000_000;

/// Replays as many of the `open` partitions, those that have not finished this stage, as fit the memory
/// budget. It reports each when it is finished. A later pass, the next attempt at the stage, takes the
/// others.
pub(super) async fn replay(pass: &Pass, open: &[PartitionId]) -> Result<()> {
    let mode = if pass.job.recomputes() { ReplayMode::Recompute } else { ReplayMode::Fill };
    let mut replay = WindowReplay::new(pass.map()?.clone(), mode)?;
    let (targets, others) = read_partitions(pass, open, &mut replay).await?;
    let replayed = replay.compute(pass, &others).await?;

    // Once scoring has stalled in one partition, the job does not wait for it in the remaining ones.
    let mut is_scoring = true;
    let mut outcome = Ok(());
    for (target, rows) in targets.iter().zip(replayed) {
        let finish = async {
            let part = results::store(target, mode, rows).await?;
            if is_scoring {
                is_scoring = await_scores(target).await?;
            }
            Ok(part)
        };
        match finish.await {
            Ok(part) => pass.host.report(part),
            // The primary has lost its lease, as when the partition has moved. That does not void the results
            // of the other partitions, so they are stored before the pass fails.
            Err(error) if target.reader.check(target.now_us()).is_err() => outcome = Err(error),
            Err(error) => return Err(error),
        }
    }
    outcome
}

/// Adds the rows of as many `open` partitions as fit the memory budget to a replay.
///
/// Returns those partitions, and the ids of all others in the cluster, from which the replay needs only the
/// events.
pub(super) async fn read_partitions<'a>(
    pass: &'a Pass,
    open: &[PartitionId],
    replay: &mut WindowReplay,
) -> Result<(Vec<Target<'a>>, Vec<PartitionId>)> {
    let mut targets = Vec::new();
    let mut bytes = 0;
    for (target, reached) in pass.await_writes(open).await? {
        yield_now().await;
        let rows = target.rows()?;
        let now = pass.time().await?;
        bytes += replay.add_partition(target.partition, rows, reached.version, now);
        targets.push(target);
        if bytes >= pass.budget {
            break;
        }
    }

    let added = &open[..targets.len()];
    let others = (0..pass.partition_count).map(PartitionId).filter(|id| !added.contains(id)).collect();
    Ok((targets, others))
}

/// Waits until the rows of a partition have the scores that are pending now. The primary computes those in
/// the background, and waiting keeps its queue short.
///
/// Returns `false` if it has given up, because scoring makes no progress.
async fn await_scores(target: &Target<'_>) -> Result<bool> {
    let mut owed = unscored_versions(target)?;
    let mut backoff = RETRY;
    let mut last_progress_us = target.now_us();
    while !owed.is_empty() {
        if target.now_us() > last_progress_us + SCORES_STALL_US {
            target.pass.host.warn("failed to score replayed rows in time; the job goes on without waiting");
            return Ok(false);
        }
        target.pass.host.sleep(&mut backoff).await?;

        // A row that is written again gets another version, and drops out of the set. So live writes cannot
        // keep the job waiting.
        let still_owed: HashSet<_> = owed.intersection(&unscored_versions(target)?).copied().collect();
        if still_owed.len() < owed.len() {
            owed = still_owed;
            last_progress_us = target.now_us();
        }
    }
    Ok(true)
}

/// The versions of the rows that have a pending score.
fn unscored_versions(target: &Target<'_>) -> Result<HashSet<RowVersion>> {
    Ok(target.rows()?.iter().filter(|row| row.unscored()).map(Record::row_version).collect())
}
