//! The seed, the first stage of a backfill: sends the events of a partition's rows to the live window states
//! of the series that were added after them, and fills added computed columns (protocol rule 67).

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

pub(super) async fn seed(target: &Target<'_>) -> Result<JobPart> {
    let pass = target.pass;
    let job = &target.pass.job;
    let open = [target.partition];
    let mut own = None;
    if target.map.rolling.is_some() {
        let added = Rebuild::new(RebuildScope::new(vec![job.map], &[]), true, pass.budget);
        replace_states(pass, &open, added, |part| own = Some(part)).await?;
    }
    if own.is_some() {
        target.submit(JobWork::Activate).await?;
    }
    pass.await_writes(&open).await?;
    let seeded = send_events(target, target.rows()?, job.added_columns()).await?;
    let horizons = pass.horizons(target.partition).await?;
    target.barrier(Barrier::Delivered(target.barrier(Barrier::Committed).await?)).await?;
    // Both have counted the same rows.
    let part = own.filter(|own| own.tally.refused > seeded.tally.refused).unwrap_or(seeded);
    Ok(JobPart { horizons, ..part })
}

/// Amends the rows that need it, oldest event first. `added` names the columns that the job backfills.
pub(crate) async fn send_events(
    target: &Target<'_>,
    mut rows: Vec<Record>,
    added: &[String],
) -> Result<JobPart> {
    let view = target.map;
    let total = rows.len();
    let mut part = JobPart::new(target.partition);
    match view.enricher.as_deref() {
        None => rows.clear(),
        Some(enricher) if computes_any(enricher, added) => {}
        Some(enricher) => rows.retain(|record| {
            RowRef::trusted(&enricher.schema, record.value()).is_ok_and(|row| is_unsent(enricher, row))
        }),
    }
    if let Some(plan) = &view.rolling {
        rows.sort_by_cached_key(|row| {
            Some(plan.stated_time(RowRef::trusted(&plan.schema, row.value()).ok()?))
        });
    }
    part.tally.done = (total - rows.len()) as u64;
    let mut rows = rows.into_iter();
    let now = target.pass.time().await?;
    // Every row counts towards a batch, because computed columns have step budgets of their own.
    let mut select = |row: Record, _: &StepBudget| {
        let amendment = part.count(row.key(), amend(view, &row, now)).flatten();
        Ok(Some((amendment.as_ref().map_or(0, Amendment::size), amendment)))
    };
    while let Some(batch) = next_batch(&mut rows, target.pass.batch_rows, &mut select).await? {
        target.amend(Seed, batch.into_iter().flatten().collect()).await?;
    }
    Ok(part)
}

#[derive(Debug)]
struct Seed;

impl Rebase for Seed {
    fn rebase(&self, _: &Amendment, latest: &Record, map: &MapView, now: Timestamp) -> Option<Amendment> {
        amend(map, latest, now).ok()?
    }
}

fn computes_any(enricher: &Enricher, names: &[String]) -> bool {
    enricher.computed.iter().any(|(column, _)| names.contains(&enricher.schema.columns()[column].name))
}

/// Whether series were added after the row's events were sent.
fn is_unsent(enricher: &Enricher, row: RowRef<'_>) -> bool {
    enricher.windows().next().is_some() && enricher.progress_of(row).sent < enricher.progress.sent
}

/// The events that a row has not sent, with the row marked as having sent them, and its computed columns up
/// to date. A row on which an expression fails stays unmarked, so a later job tries it again.
fn amend(view: &MapView, record: &Record, now: Timestamp) -> Result<Option<Amendment>> {
    let Some(enricher) = &view.enricher else { return Ok(None) };
    let row = RowRef::trusted(&enricher.schema, record.value())?;
    let mut events = Vec::new();
    let mut marked = None;
    let mut incidents = Vec::new();
    if let Some(context) = enricher.context.filter(|_| is_unsent(enricher, row)) {
        let progress = enricher.progress_of(row);
        let sent = enricher.progress.sent;
        let steps = StepBudget::for_row();
        let key = Key::from_packed(record.key())?;
        let failed = &mut |column| incidents.push(Incident::window_error(&enricher.schema, column));
        events = section_events(view, (&key, row), &steps, progress.sent..sent, now, failed)?;
        if !Mutant::SeedsTwice.is_on() {
            let mark = (context.progress, Progress { sent, ..progress }.scalar());
            marked = Some(with_scores(&enricher.schema, record.value(), &[mark])?);
        }
    }
    let value = marked.as_deref().unwrap_or(record.value());
    let after = with_features(view, record, value, ReplayMode::Fill, &mut incidents)?;
    Ok(Amendment { before: record.clone(), after, events, incidents }.if_effective())
}
