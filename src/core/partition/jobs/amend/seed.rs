//! The seed: sends the events of a partition's rows with the series that were added after them.

use std::{sync::Arc, vec};

use embergrid_base::{
    mutant::Mutant,
    row::{RowRef, with_scores},
    types::{KeyRef, Result, Timestamp},
};

use super::{AmendStep, Amendment, Origin, RowCounts, STEP_BYTES, STEP_ROWS, events::section_events};
use crate::{
    enrich::{Enricher, Incident, Progress},
    expr::{Source, StepBudget},
    partition::{MapView, ReplayMode, scores::backfilled::with_features},
    store::Record,
};

/// The seed of one partition.
#[derive(Debug)]
pub struct Seed {
    view: Arc<MapView>,
    now: Timestamp,
    /// The rows that may need an amendment, oldest event first.
    rows: vec::IntoIter<Record>,
    /// The rows that were handled so far.
    pub counts: RowCounts,
}

impl Seed {
    /// Takes all rows of the map in a partition, read after a barrier. `added` names the columns that the job backfills.
    pub fn new(view: Arc<MapView>, mut rows: Vec<Record>, added: &[String], now: Timestamp) -> Self {
        let (total, mut counts) = (rows.len(), RowCounts::default());
        match view.enricher.as_deref() {
            None => rows.clear(),
            Some(enricher) if computes_any(enricher, added) => {}
            Some(enricher) => rows.retain(|record| {
                RowRef::trusted(&enricher.schema, record.value()).is_ok_and(|row| is_unsent(enricher, row))
            }),
        }
        if let Some(plan) = &view.rolling {
            let row =
                |record: &Record| Some(plan.stated_time(RowRef::trusted(&plan.schema, record.value()).ok()?));
            rows.sort_by_cached_key(row);
        }
        counts.tally.done = (total - rows.len()) as u64;
        Seed { view, now, rows: rows.into_iter(), counts }
    }

    /// The next rows for the primary; none after the last.
    pub fn next_step(&mut self) -> Option<AmendStep> {
        self.rows.as_slice().first()?;
        let (mut amendments, mut bytes) = (Vec::new(), 0);
        for record in self.rows.by_ref().take(STEP_ROWS) {
            if let Some(amendment) = self.counts.count(&record, amend(&self.view, &record, self.now)) {
                bytes += amendment.size();
                amendments.push(amendment);
            }
            if bytes >= STEP_BYTES {
                break;
            }
        }
        Some(AmendStep::Rows(amendments))
    }
}

fn computes_any(enricher: &Enricher, names: &[String]) -> bool {
    enricher.computed.iter().any(|(column, _)| names.contains(&enricher.schema.columns()[column].name))
}

/// Whether series were added after the row's events were sent.
fn is_unsent(enricher: &Enricher, row: RowRef<'_>) -> bool {
    enricher.windows().next().is_some() && enricher.progress_of(row).sent < enricher.progress.sent
}

/// The events that a row has not sent, with the row marked as having sent them, and its computed columns up to date. A row on
/// which an expression fails stays unmarked, so a later job tries it again.
pub(super) fn amend(view: &MapView, record: &Record, now: Timestamp) -> Result<Option<Amendment>> {
    let Some(enricher) = &view.enricher else { return Ok(None) };
    let row = RowRef::trusted(&enricher.schema, record.value())?;
    let (mut events, mut marked, mut incidents) = (Vec::new(), None, Vec::new());
    if let Some(context) = enricher.context.filter(|_| is_unsent(enricher, row)) {
        let (progress, sent, steps) =
            (enricher.progress_of(row), enricher.progress.sent, StepBudget::for_row());
        let source = Source::row(row, KeyRef::from_packed(record.key())?, &steps);
        let failed = &mut |column| incidents.push(Incident::window_error(&enricher.schema, column));
        events = section_events(view, row, &source, progress.sent..sent, now, failed)?;
        if !Mutant::SeedsTwice.is_on() {
            let mark = (context.progress, Progress { sent, ..progress }.scalar());
            marked = Some(with_scores(&enricher.schema, record.value(), &[mark])?);
        }
    }
    let after = with_features(
        view,
        record,
        marked.as_deref().unwrap_or(record.value()),
        ReplayMode::Fill,
        &mut incidents,
    )?;
    Ok(Amendment { origin: Origin::Seed, before: record.clone(), after, events, incidents }.if_effective())
}
