//! The replay, the second stage of a backfill: folds the events of all partitions into window states of its
//! own, in the order in which they became known, and gives rows the values that they would have been served
//! (protocol rule 67).

mod completion;
pub(super) mod events;
pub(crate) mod results;
pub(super) mod streams;
pub(crate) mod windows;

use std::collections::HashSet;

use embergrid_types::{PartitionId, Result};

use self::windows::WindowReplay;
use super::{
    pace::yield_now,
    pass::{Pass, RETRY, Target},
};
use crate::{partition::ReplayMode, store::Record};

/// The job stops waiting for scores if none comes for so many microseconds. The rows stay marked, and get
/// them later.
const SCORES_STALL_US: u64 = 15_000_000;

/// Replays as many of the open partitions as fit the memory budget, and reports each when it is finished. One
/// that has moved does not void the results of the others.
pub(super) async fn replay(pass: &Pass, open: &[PartitionId]) -> Result<()> {
    let mode = if pass.job.recomputes() { ReplayMode::Recompute } else { ReplayMode::Fill };
    let mut replay = WindowReplay::new(pass.map()?.clone(), mode, pass.budget)?;
    let (targets, others) = read_partitions(pass, open, &mut replay).await?;
    let mut is_scoring = true;
    let mut outcome = Ok(());
    for (target, rows) in targets.iter().zip(replay.compute(pass, &others).await?) {
        let finished = async {
            let part = results::store(target, mode, rows).await?;
            is_scoring = is_scoring && await_scores(target).await?;
            Ok(part)
        };
        match finished.await {
            Err(error) if target.reader.check(target.now_us()).is_err() => outcome = Err(error),
            part => pass.host.report(part?),
        }
    }
    outcome
}

/// Adds the rows of as many open partitions as fit the memory budget to a replay. Returns those partitions,
/// and all others.
pub(super) async fn read_partitions<'a>(
    pass: &'a Pass,
    open: &[PartitionId],
    replay: &mut WindowReplay,
) -> Result<(Vec<Target<'a>>, Vec<PartitionId>)> {
    let mut targets = Vec::new();
    let mut bytes = 0;
    for (target, mark) in pass.await_writes(open).await? {
        yield_now().await;
        bytes += replay.add_partition(target.partition, target.rows()?, mark.version, pass.time().await?);
        targets.push(target);
        if bytes >= pass.budget {
            break;
        }
    }

    let mut others = Vec::from_iter((0..pass.partition_count).map(PartitionId));
    others.retain(|other| !open[..targets.len()].contains(other));
    Ok((targets, others))
}

/// Waits for the scores that the rows of a partition are owed now, which also keeps its rescore queue short.
/// Returns false if scoring makes no progress.
async fn await_scores(target: &Target<'_>) -> Result<bool> {
    // A row that is written again gets another version, so live writes starve nobody.
    let unscored = || -> Result<HashSet<_>> {
        Ok(target.rows()?.iter().filter(|row| row.unscored()).map(Record::row_version).collect())
    };
    let mut owed = unscored()?;
    let mut backoff = RETRY;
    let mut progressed_us = target.now_us();
    while !owed.is_empty() {
        if target.now_us() > progressed_us + SCORES_STALL_US {
            target.pass.host.warn("failed to score replayed rows in time; the job goes on without waiting");
            return Ok(false);
        }
        target.pass.host.sleep(&mut backoff).await?;
        let still = &owed & &unscored()?;
        if still.len() < owed.len() {
            (owed, progressed_us) = (still, target.now_us());
        }
    }
    Ok(true)
}
