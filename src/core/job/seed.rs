//! The seed, the first stage of a backfill (protocol rule 67).
//!
//! A rolling feature is read from a *window state*, the summary of an entity's events, which has one *series*
//! for each aggregated value. When a feature is added to a map that has rows already, its series starts out
//! empty. The seed brings the events of the stored rows into the added series, so that new rows can be served
//! the feature. It also fills added computed columns. The second stage, the replay, then computes the
//! features of the stored rows themselves.
//!
//! There are two kinds of window states:
//! - Those of the map's own entity are in the same partition as their rows. Their added series are rebuilt
//!   there.
//! - Those of *sections*, the windows of other entities, may be in any partition. Each row sends its events
//!   to them through the partition's *outbox*, a queue of events to deliver. The same log entry records in
//!   the row that it has done so, so an attempt that starts over sends no event twice.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::{
    mutant::Mutant,
    row::{RowRef, with_scores},
};
use embergrid_catalog::{JobPart, RebuildScope};
use embergrid_definitions::{
    enrich::{Enricher, Incident, Progress},
    expr::StepBudget,
};
use embergrid_types::{Key, Result, Timestamp};

use super::{pace::next_batch, pass::Target, rebuild::replace_states, replay::events::section_events};
use crate::{
    partition::{Amendment, Barrier, JobWork, MapView, Rebase, Rebuild, ReplayMode, with_features},
    store::Record,
};

/// Seeds one partition, and returns its report.
pub(super) async fn seed(target: &Target<'_>) -> Result<JobPart> {
    let pass = target.pass;
    let job = &pass.job;
    let open = [target.partition];

    // Rebuild the added series of the map's own entity, and let new rows read them. There is no report if no
    // series was added.
    let mut rebuilt = None;
    if target.map.rolling.is_some() {
        let is_backfill = true;
        let added = Rebuild::new(RebuildScope::new(vec![job.map], &[]), is_backfill, pass.budget);
        replace_states(pass, &open, added, |part| rebuilt = Some(part)).await?;
    }
    if rebuilt.is_some() {
        target.submit(JobWork::Activate).await?;
    }

    // Send the events for the sections. A write that was admitted before the feature was added has not sent
    // them either, so the scan must wait for its row.
    pass.await_writes(&open).await?;
    let seeded = send_events(target, target.rows()?, job.added_columns()).await?;

    // Rows that have expired could send nothing. The report has the latest of their event times, and an added
    // feature stays missing while its window reaches back to that.
    let horizons = pass.horizons(target.partition).await?;

    // The features become ready when the last partition is reported, so its events must have arrived by then.
    let committed = target.barrier(Barrier::Committed).await?;
    target.barrier(Barrier::Delivered(committed)).await?;

    // Both steps have counted the same rows, so only one count is reported: that with more rejections.
    let part = match rebuilt {
        Some(rebuilt) if rebuilt.tally.rejected > seeded.tally.rejected => rebuilt,
        _ => seeded,
    };
    Ok(JobPart { horizons, ..part })
}

/// Sends the events that `rows` have not sent yet, and fills their computed columns. `added` names the
/// columns that the job backfills.
pub(crate) async fn send_events(
    target: &Target<'_>,
    mut rows: Vec<Record>,
    added: &[String],
) -> Result<JobPart> {
    let view = target.map;
    let total = rows.len();
    let mut part = JobPart::new(target.partition);

    // Rows that need no change count as done.
    match view.enricher.as_deref() {
        // The map has neither sections nor computed columns.
        None => rows.clear(),
        // An added computed column concerns every row.
        Some(enricher) if computes_any(enricher, added) => {}
        Some(enricher) => rows.retain(|record| {
            RowRef::trusted(&enricher.schema, record.value()).is_ok_and(|row| is_unsent(enricher, row))
        }),
    }
    part.tally.done = (total - rows.len()) as u64;

    // Send the oldest event first.
    if let Some(plan) = &view.rolling {
        rows.sort_by_cached_key(|record| {
            let row = RowRef::trusted(&plan.schema, record.value()).ok()?;
            Some(plan.stated_time(row))
        });
    }

    let mut rows = rows.into_iter();
    let now = target.pass.time().await?;
    // A row without an amendment counts towards the batch too. Computed columns have step budgets of their
    // own, so nothing else would bound the work for one batch.
    let mut select = |row: Record, _: &StepBudget| {
        let amendment = part.count(row.key(), amend(view, &row, now)).flatten();
        let bytes = amendment.as_ref().map_or(0, Amendment::size);
        Ok(Some((bytes, amendment)))
    };
    while let Some(batch) = next_batch(&mut rows, target.pass.batch_rows(), &mut select).await? {
        target.amend(Seed, batch.into_iter().flatten().collect()).await?;
    }
    Ok(part)
}

/// The kind of *amendment*, a job's change to a stored row, that a seed makes. If a row has changed since the
/// job read it, the primary computes the amendment again from the latest version.
#[derive(Debug)]
struct Seed;

impl Rebase for Seed {
    fn rebase(&self, _: &Amendment, latest: &Record, map: &MapView, now: Timestamp) -> Option<Amendment> {
        amend(map, latest, now).ok().flatten()
    }
}

/// Whether any of these columns is a computed one.
fn computes_any(enricher: &Enricher, names: &[String]) -> bool {
    enricher.all_computed().any(|(column, _)| names.contains(&enricher.schema.columns()[column].name))
}

/// Whether a section has series that were added after the row's events were sent.
fn is_unsent(enricher: &Enricher, row: RowRef<'_>) -> bool {
    enricher.windows().next().is_some() && enricher.progress_of(row).sent < enricher.progress.sent
}

/// Returns the change that seeds one row, or `None` if it needs none. The amendment carries the events that
/// the row has not sent, marks the row as having sent them, and brings its computed columns up to date.
///
/// # Errors
/// If an expression fails on the row. The row then stays unmarked, so a later job tries it again.
fn amend(view: &MapView, record: &Record, now: Timestamp) -> Result<Option<Amendment>> {
    let Some(enricher) = &view.enricher else { return Ok(None) };
    let row = RowRef::trusted(&enricher.schema, record.value())?;

    let mut events = Vec::new();
    let mut marked = None;
    let mut incidents = Vec::new();
    if let Some(context) = enricher.context
        && is_unsent(enricher, row)
    {
        // Progress is measured in schema versions: the row has sent the series that were added up to
        // `progress.sent`, and the map now has those up to `sent`.
        let progress = enricher.progress_of(row);
        let sent = enricher.progress.sent;
        let steps = StepBudget::for_row();
        let key = Key::from_packed(record.key())?;
        let failed = &mut |column| incidents.push(Incident::window_error(&enricher.schema, column));
        events = section_events(view, (&key, row), &steps, progress.sent..sent, now, failed)?;

        if !Mutant::SeedsTwice.is_on() {
            let progress_column = (context.progress, Progress { sent, ..progress }.scalar());
            marked = Some(with_scores(&enricher.schema, record.value(), &[progress_column])?);
        }
    }

    let value = marked.as_deref().unwrap_or(record.value());
    let after = with_features(view, record, value, ReplayMode::Fill, &mut incidents)?;
    Ok(Amendment { before: record.clone(), after, events, incidents }.if_effective())
}
