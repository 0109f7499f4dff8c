//! The stages of an erasure (protocol rule 95). A value flows from its row through the outbox into window
//! states, and from there into other rows. The stages follow it, so nothing refills a place that they have
//! cleared.

use std::{future::ready, sync::Arc, time::Duration};

use embergrid_base::mutant::Mutant;
use embergrid_catalog::{Erasure, JobPart};
use embergrid_definitions::{erasure::Eraser, expr::StepBudget, rolling::WindowState};
use embergrid_types::{Backoff, Error, Key, PartitionId, Result, RowVersion, Timestamp};

use super::{Pass, pace::next_batch, pass::Target};
use crate::{
    partition::{Amendment, Barrier, EraseStep, JobWork, LatestPlan, MapView, Mark, Rebase},
    store::Record,
};

/// The delays between two questions about a purge, each of which goes to all nodes.
const PURGE_POLL: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));

/// Removes the rows of the entities, and waits until their events have left the outbox.
pub(super) async fn rows(target: &Target<'_>) -> Result<JobPart> {
    let eraser = begin(target).await?;
    let mut part = JobPart::new(target.partition);
    let mut rows = target.rows()?.into_iter();
    let mut select = |row: Record, _: &StepBudget| {
        let is_erased = target.map.is_erased(&eraser, &row)?;
        *(if is_erased { &mut part.tally.done } else { &mut part.tally.passed }) += 1;
        Ok(is_erased.then_some((row.size(), Key::from_packed(row.key())?)))
    };
    while let Some(keys) = next_batch(&mut rows, target.pass.batch_rows, &mut select).await? {
        target.store(JobWork::Erase(eraser.clone(), EraseStep::Rows(keys))).await?;
    }
    latest_rows(target, &eraser).await?;
    let has_outbox = target.map.plans().any(|(id, _)| id != id.owner());
    if has_outbox && !Mutant::ErasesBeforeDelivery.is_on() {
        let upto = target.barrier(Barrier::Committed).await?;
        target.barrier(Barrier::Delivered(upto)).await?;
        target.pass.retry(|| ready(check_trimmed(target, upto.version))).await?;
    }
    Ok(part)
}

/// Removes the latest rows of the entities (protocol rule 101). The rows of their events may have expired
/// before.
async fn latest_rows(target: &Target<'_>, eraser: &Arc<Eraser>) -> Result<()> {
    let Some(plan) = &target.map.latest else { return Ok(()) };
    let mut rows = target.records(plan.map)?.into_iter();
    let select = |row: Record, _: &StepBudget| {
        let entity = LatestPlan::entity_of(&Key::from_packed(row.key())?);
        let erased = entity.filter(|entity| eraser.owns_window_state(target.map.map.id, entity.payload()));
        Ok(erased.map(|entity| (row.size(), entity)))
    };
    while let Some(entities) = next_batch(&mut rows, target.pass.batch_rows, &select).await? {
        target.submit(JobWork::Erase(eraser.clone(), EraseStep::LatestRows(entities))).await?;
    }
    Ok(())
}

/// A delivered event stays in the outbox for a moment, where a snapshot would find it.
fn check_trimmed(target: &Target<'_>, upto: RowVersion) -> Result<()> {
    // This pass can never read again once its tenure has ended.
    let events =
        target.records(target.map.map.id.outbox()).map_err(|error| Error::conflict(error.message))?;
    match events.iter().any(|event| event.row_version() <= upto) {
        true => Err(Error::unavailable("delivered events are still in the outbox")),
        false => Ok(()),
    }
}

/// Drops the window states of the entities, and erases their values in all others.
pub(super) async fn windows(target: &Target<'_>) -> Result<JobPart> {
    let eraser = begin(target).await?;
    let mut part = JobPart::new(target.partition);
    target.submit(JobWork::Erase(eraser.clone(), EraseStep::PendingEvents)).await?;
    for (id, plan) in Vec::from_iter(target.map.plans()) {
        let mut states = target.records(id.window_states())?.into_iter();
        let select = |state: Record, _: &StepBudget| {
            let key = Key::from_packed(state.key())?;
            let is_affected = eraser.owns_window_state(id, key.payload())
                || eraser.tags_in(&plan.layout, WindowState(state.value())).is_some();
            // Every state counts towards a batch, because each is copied.
            Ok(Some((state.size(), is_affected.then_some(key))))
        };
        while let Some(batch) = next_batch(&mut states, target.pass.batch_rows, &select).await? {
            let keys = Vec::from_iter(batch.into_iter().flatten());
            if !keys.is_empty() {
                part.tally.done += keys.len() as u64;
                target.submit(JobWork::Erase(eraser.clone(), EraseStep::WindowStates(id, keys))).await?;
            }
        }
    }
    Ok(part)
}

/// Clears the copies of erased values, and counts the rows that the entities have written since the first
/// stage.
pub(super) async fn copies(target: &Target<'_>) -> Result<JobPart> {
    let eraser = begin(target).await?;
    let mut part = JobPart::new(target.partition);
    let mut rows = target.rows()?.into_iter();
    let mut select = |row: Record, _: &StepBudget| {
        part.tally.later += u64::from(target.map.is_erased(&eraser, &row)?);
        let erased = target.map.without_copies(&eraser, &row)?;
        part.tally.passed += u64::from(erased.is_none());
        Ok(erased.map(|after| (row.size(), Amendment::new(&row, after))))
    };
    while let Some(batch) = next_batch(&mut rows, target.pass.batch_rows, &mut select).await? {
        part.tally.done += batch.len() as u64;
        target.amend(Copies(eraser.clone()), batch).await?;
    }
    Ok(part)
}

/// The amendment that clears a row's copies of erased values.
#[derive(Debug)]
struct Copies(Arc<Eraser>);

impl Rebase for Copies {
    fn rebase(&self, _: &Amendment, latest: &Record, map: &MapView, _: Timestamp) -> Option<Amendment> {
        Some(Amendment::new(latest, map.without_copies(&self.0, latest).ok()??))
    }

    fn needs_memory(&self) -> bool {
        false
    }
}

/// Waits for the purge that the last stage has begun (protocol rule 96).
pub(super) async fn purge(pass: &Pass, partitions: &[PartitionId]) -> Result<()> {
    let purge = erasure(pass)?.purge;
    let mut backoff = PURGE_POLL;
    while !pass.retry(|| pass.host.has_purged(purge)).await? {
        pass.host.sleep(&mut backoff).await?;
    }
    partitions.iter().for_each(|partition| pass.host.report(JobPart::new(*partition)));
    Ok(())
}

/// Begins a stage after the writes in flight, which may have read what the previous stage has erased.
async fn begin(target: &Target<'_>) -> Result<Arc<Eraser>> {
    await_writes(target).await?;
    Eraser::compile(target.map.map.shape(), &erasure(target.pass)?.subjects).map(Arc::new)
}

async fn await_writes(target: &Target<'_>) -> Result<()> {
    let mark = target.barrier(Barrier::Committed).await?;
    target
        .barrier(Barrier::Finished(if Mutant::ErasesBeforeWrites.is_on() { Mark::default() } else { mark }))
        .await?;
    Ok(())
}

fn erasure(pass: &Pass) -> Result<&Erasure> {
    pass.job.erasure().ok_or_else(|| Error::internal("the job is no erasure"))
}
