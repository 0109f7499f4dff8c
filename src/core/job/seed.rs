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
//! The rows in an archive cannot record that. So if the map has one, the rows in memory only record that they
//! have sent their events, which makes their later labels reach the added series. A further stage,
//! [`seed_context`], then rebuilds those series from the archive.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::collections::BTreeMap;

use embergrid_base::{
    mutant::Mutant,
    row::{RowRef, with_scores},
};
use embergrid_catalog::{JobPart, JobStage, RebuildScope};
use embergrid_definitions::{
    enrich::{Enricher, Incident, Progress},
    expr::StepBudget,
    rolling::Horizons,
};
use embergrid_types::{Key, PartitionId, Result, Timestamp};

use super::{Pass, pace::next_batch, pass::Target, rebuild::replace_states, replay::events::section_events};
use crate::{
    partition::{
        Amendment, Barrier, JobWork, MapView, Rebase, Rebuild, ReplayMode, SeedHorizon, with_features,
    },
    store::Record,
};

/// Seeds the `open` partitions, and reports each that is finished.
pub(super) async fn seed(pass: &Pass, open: &[PartitionId]) -> Result<()> {
    let view = pass.map()?;
    let targets: Vec<_> = open.iter().map(|partition| pass.target(*partition)).collect::<Result<_>>()?;

    // Rebuild the added series of the map's own entity. There is no report for a partition that has none.
    let mut rebuilt = BTreeMap::new();
    let mut outcome = Ok(());
    if view.rolling.is_some() {
        let is_backfill = true;
        let added = Rebuild::new(RebuildScope::new(vec![view.map.id], &[]), is_backfill, pass.budget);
        outcome = replace_states(pass, open, added, |part| drop(rebuilt.insert(part.partition, part))).await;
    }

    // Let new rows read those series. Where that has happened, a pass that starts over has less to do.
    for target in &targets {
        let Some(part) = rebuilt.get(&target.partition) else { continue };
        let horizon = match view.map.archive {
            Some(_) => SeedHorizon::Archive(part.horizons.get(view.map.id)),
            None => SeedHorizon::Partition,
        };
        target.submit(JobWork::Activate(horizon)).await?;
    }
    outcome?;

    for target in &targets {
        pass.host.report(seed_rows(target, rebuilt.remove(&target.partition)).await?);
    }
    Ok(())
}

/// Rebuilds the added series of the sections in the `open` partitions from the map's archive, and reports
/// each partition that is finished.
pub(super) async fn seed_context(pass: &Pass, open: &[PartitionId]) -> Result<()> {
    let view = pass.map()?;
    let mut ids = Vec::new();
    for (id, plan) in view.plans() {
        if id != view.map.id && plan.series_upto(view.map.enrichment.ready) < plan.layout.series() {
            ids.push(id);
        }
    }

    // The added features may have been retired since the job began.
    if ids.is_empty() {
        for partition in open {
            pass.host.report(JobPart::new(*partition));
        }
        return Ok(());
    }

    let is_backfill = true;
    let added = Rebuild::new(RebuildScope::new(ids, &[]), is_backfill, pass.budget);
    replace_states(pass, open, added, |part| pass.host.report(part)).await
}

/// Seeds the rows of one partition, and returns its report. `rebuilt` is the report of the rebuild there.
async fn seed_rows(target: &Target<'_>, rebuilt: Option<JobPart>) -> Result<JobPart> {
    let pass = target.pass;

    // Send the events for the sections. A write that was admitted before the feature was added has not sent
    // them either, so the scan must wait for its row.
    pass.await_writes(&[target.partition]).await?;
    let seeded = send_events(target, target.rows()?, pass.job.added_columns()).await?;

    // Rows that have expired could send nothing. The report has the latest of their event times, and an added
    // feature stays missing while its window reaches back to that.
    let horizons = match Seed::of(pass) {
        Seed::Sending => pass.horizons(target.partition).await?,
        Seed::Marking => Horizons::default(),
    };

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

    let kind = Seed::of(target.pass);
    let mut rows = rows.into_iter();
    let now = target.pass.time().await?;
    // A row without an amendment counts towards the batch too. Computed columns have step budgets of their
    // own, so nothing else would bound the work for one batch.
    let mut select = |row: Record, _: &StepBudget| {
        let amendment = part.count(row.key(), amend(view, kind, &row, now)).flatten();
        let bytes = amendment.as_ref().map_or(0, Amendment::size);
        Ok(Some((bytes, amendment)))
    };
    while let Some(batch) = next_batch(&mut rows, target.pass.batch_rows(), &mut select).await? {
        target.amend(kind, batch.into_iter().flatten().collect()).await?;
    }
    Ok(part)
}

/// The kind of *amendment*, a job's change to a stored row, that a seed makes. If a row has changed since the
/// job read it, the primary computes the amendment again from the latest version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Seed {
    /// A row sends its events for the added series of sections, and is marked as having sent them.
    Sending,
    /// A row is only marked, because the next stage rebuilds those series.
    Marking,
}

impl Seed {
    fn of(pass: &Pass) -> Seed {
        if pass.job.stages.contains(&JobStage::SeedContext) { Seed::Marking } else { Seed::Sending }
    }
}

impl Rebase for Seed {
    fn rebase(&self, _: &Amendment, latest: &Record, map: &MapView, now: Timestamp) -> Option<Amendment> {
        amend(map, *self, latest, now).ok().flatten()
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
fn amend(view: &MapView, kind: Seed, record: &Record, now: Timestamp) -> Result<Option<Amendment>> {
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
        if kind == Seed::Marking {
            events.clear();
        }

        if !Mutant::SeedsTwice.is_on() {
            let progress_column = (context.progress, Progress { sent, ..progress }.scalar());
            marked = Some(with_scores(&enricher.schema, record.value(), &[progress_column])?);
        }
    }

    let value = marked.as_deref().unwrap_or(record.value());
    let after = with_features(view, record, value, ReplayMode::Fill, &mut incidents)?;
    Ok(Amendment { before: record.clone(), after, events, incidents }.if_effective())
}
