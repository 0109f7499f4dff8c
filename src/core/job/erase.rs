//! The stages of an erasure: the job that removes the data of some entities, such as a person's card, from a
//! map (protocol rule 95).
//!
//! A value does not stay in its row. The row's event carries it through the *outbox*, the queue of events for
//! other partitions, into *window states*, the summaries from which rolling features are read. A feature such
//! as `last` then copies it into the rows of other entities. The stages follow the value downstream, so
//! nothing refills a place that they have cleared:
//!
//! 1. [`rows`] removes the entities' rows, and waits until their events have left the outbox.
//! 2. [`windows`] drops their window states, and erases their values in all others.
//! 3. [`copies`] clears the copies in other rows.
//! 4. [`purge`] waits until every node has deleted its older logs and snapshots.
//!
//! Each stage ends in all partitions before the next begins. A stage accesses one partition through a
//! [`Target`], and waits for conditions at its primary with *barriers*. The [`Eraser`] recognizes the
//! entities' rows and values.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{future::ready, sync::Arc, time::Duration};

use embergrid_base::mutant::Mutant;
use embergrid_catalog::{Erasure, JobPart};
use embergrid_definitions::{erasure::Eraser, expr::StepBudget, rolling::WindowState};
use embergrid_types::{Backoff, Error, Key, PartitionId, Result, RowVersion, Timestamp};

use super::{Pass, pace::next_batch, pass::Target};
use crate::{
    partition::{
        Amendment, Barrier, BarrierPosition, EraseStep, JobWork, LatestPlan, MapView, Rebase, StoredQueue,
    },
    store::Record,
};

/// The delays between two polls for the end of a purge. They are long, because each poll asks all nodes.
const PURGE_POLL: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));

/// Removes the rows of the entities, and waits until their events have left the outbox.
pub(super) async fn rows(target: &Target<'_>) -> Result<JobPart> {
    let eraser = begin(target).await?;
    let mut part = JobPart::new(target.partition);

    let mut rows = target.rows()?.into_iter();
    let mut select = |row: Record, _: &StepBudget| {
        if !target.map.is_erased(&eraser, &row)? {
            part.tally.passed += 1;
            return Ok(None);
        }
        part.tally.done += 1;
        Ok(Some((row.size(), Key::from_packed(row.key())?)))
    };
    while let Some(keys) = next_batch(&mut rows, target.pass.batch_rows(), &mut select).await? {
        target.store(JobWork::Erase(eraser.clone(), EraseStep::Rows(keys))).await?;
    }
    remove_latest_rows(target, &eraser).await?;
    remove_queued_labels(target, &eraser).await?;

    // An event that was delivered after the next stage would bring its values back into a window state. Only
    // a map with sections, the windows of other entities, sends events through the outbox.
    let has_outbox = target.map.plans().any(|(id, _)| id != id.owner());
    if has_outbox && !Mutant::ErasesBeforeDelivery.is_on() {
        let upto = target.barrier(Barrier::Committed).await?;
        target.barrier(Barrier::Delivered(upto)).await?;
        target.pass.retry(|| ready(check_trimmed(target, upto.version))).await?;
    }
    Ok(part)
}

/// Removes the entities from the map's *latest map*, which holds the newest event of each entity (protocol
/// rule 101). That takes a scan of its own, because the rows of those events may have expired already.
async fn remove_latest_rows(target: &Target<'_>, eraser: &Arc<Eraser>) -> Result<()> {
    let Some(plan) = &target.map.latest else { return Ok(()) };

    let mut rows = target.records(plan.map)?.into_iter();
    let select = |row: Record, _: &StepBudget| {
        let key = Key::from_packed(row.key())?;
        let Some(entity) = LatestPlan::entity_of(&key) else { return Ok(None) };
        let is_erased = eraser.owns_window_state(target.map.map.id, entity.payload());
        Ok(is_erased.then_some((row.size(), entity)))
    };
    while let Some(entities) = next_batch(&mut rows, target.pass.batch_rows(), &select).await? {
        target.submit(JobWork::Erase(eraser.clone(), EraseStep::LatestRows(entities))).await?;
    }
    Ok(())
}

/// Removes the labels that are queued for archived rows of the entities (protocol rule 120). Without its row,
/// a label can be attributed only by its key and its affinity.
async fn remove_queued_labels(target: &Target<'_>, eraser: &Arc<Eraser>) -> Result<()> {
    let mut queues =
        StoredQueue::read_all(&target.reader, target.map.map.id, || target.now_us())?.into_iter();
    let select = |queue: StoredQueue, _: &StepBudget| {
        let key = queue.key()?;
        Ok(eraser.owns_row(&key, None).then_some((key.packed().len(), key)))
    };
    while let Some(keys) = next_batch(&mut queues, target.pass.batch_rows(), &select).await? {
        target.submit(JobWork::Erase(eraser.clone(), EraseStep::QueuedLabels(keys))).await?;
    }
    Ok(())
}

/// Fails with a transient error while the outbox still has an event up to this version. A delivered event
/// stays there for a moment, and a snapshot that was taken then would keep its values.
fn check_trimmed(target: &Target<'_>, upto: RowVersion) -> Result<()> {
    // A failed read must not be retried: once this replica has lost the role of primary, the target can never
    // read again. A `conflict` makes the pass start over instead.
    let outbox = target.map.map.id.outbox();
    let events = target.records(outbox).map_err(|error| Error::conflict(error.message))?;

    if events.iter().any(|event| event.row_version() <= upto) {
        return Err(Error::unavailable("delivered events are still in the outbox"));
    }
    Ok(())
}

/// Drops the window states of the entities, and erases their values in all others.
pub(super) async fn windows(target: &Target<'_>) -> Result<JobPart> {
    let eraser = begin(target).await?;
    let mut part = JobPart::new(target.partition);

    // A write announces its event to the window state's partition before it commits. If it then failed, the
    // announced event would show its values to other rows until it times out.
    target.submit(JobWork::Erase(eraser.clone(), EraseStep::AnnouncedEvents)).await?;

    let plans: Vec<_> = target.map.plans().collect();
    for (id, plan) in plans {
        let mut states = target.records(id.window_states())?.into_iter();
        let select = |state: Record, _: &StepBudget| {
            let key = Key::from_packed(state.key())?;
            let is_affected = eraser.owns_window_state(id, key.payload())
                || eraser.tags_in(&plan.layout, WindowState(state.value())).is_some();
            // A state that is not affected counts towards the batch too, because checking it has copied it.
            Ok(Some((state.size(), is_affected.then_some(key))))
        };

        while let Some(batch) = next_batch(&mut states, target.pass.batch_rows(), &select).await? {
            let keys: Vec<_> = batch.into_iter().flatten().collect();
            if !keys.is_empty() {
                part.tally.done += keys.len() as u64;
                target.submit(JobWork::Erase(eraser.clone(), EraseStep::WindowStates(id, keys))).await?;
            }
        }
    }
    Ok(part)
}

/// Clears the copies of erased values in all rows. It also counts, for the report, the rows that the entities
/// have written since the first stage. Those rows stay.
pub(super) async fn copies(target: &Target<'_>) -> Result<JobPart> {
    let eraser = begin(target).await?;
    let mut part = JobPart::new(target.partition);

    // A dropped column may hold copies too, which nothing below can see.
    super::compact::repack_rows(target).await?;

    let mut rows = target.rows()?.into_iter();
    let mut select = |row: Record, _: &StepBudget| {
        if target.map.is_erased(&eraser, &row)? {
            part.tally.later += 1;
        }
        let Some(cleared) = target.map.without_copies(&eraser, &row)? else {
            part.tally.passed += 1;
            return Ok(None);
        };
        Ok(Some((row.size(), Amendment::new(&row, cleared))))
    };
    while let Some(batch) = next_batch(&mut rows, target.pass.batch_rows(), &mut select).await? {
        part.tally.done += batch.len() as u64;
        target.amend(Copies(eraser.clone()), batch).await?;
    }
    Ok(part)
}

/// The kind of *amendment*, a job's change to a stored row, that clears the row's copies of erased values. If
/// the row has changed since the job read it, the primary clears the copies in the latest version instead.
#[derive(Debug)]
struct Copies(Arc<Eraser>);

impl Rebase for Copies {
    fn rebase(&self, _: &Amendment, latest: &Record, map: &MapView, _: Timestamp) -> Option<Amendment> {
        let Ok(Some(cleared)) = map.without_copies(&self.0, latest) else { return None };
        Some(Amendment::new(latest, cleared))
    }

    /// An erasure goes on even while a node is at its memory limit.
    fn needs_memory(&self) -> bool {
        false
    }
}

/// Waits until every node has finished the purge, which the catalog began when the previous stage ended
/// (protocol rule 96).
pub(super) async fn purge(pass: &Pass, partitions: &[PartitionId]) -> Result<()> {
    let purge = erasure(pass)?.purge;
    let mut backoff = PURGE_POLL;
    while !pass.retry(|| pass.host.has_purged(purge)).await? {
        pass.host.sleep(&mut backoff).await?;
    }

    for partition in partitions {
        pass.host.report(JobPart::new(*partition));
    }
    Ok(())
}

/// Begins a stage, and returns the eraser for the job's entities.
async fn begin(target: &Target<'_>) -> Result<Arc<Eraser>> {
    await_writes(target).await?;

    let eraser = Eraser::compile(target.map.map.shape(), &erasure(target.pass)?.subjects)?;
    Ok(Arc::new(eraser))
}

/// Waits until the writes in flight have ended. One of them may have read a value before the previous stage
/// erased it, and would otherwise store it behind this stage's scan.
async fn await_writes(target: &Target<'_>) -> Result<()> {
    let mut reached = target.barrier(Barrier::Committed).await?;
    if Mutant::ErasesBeforeWrites.is_on() {
        reached = BarrierPosition::default();
    }
    target.barrier(Barrier::Finished(reached)).await?;
    Ok(())
}

fn erasure(pass: &Pass) -> Result<&Erasure> {
    pass.job.erasure().ok_or_else(|| Error::internal("the job is no erasure"))
}
