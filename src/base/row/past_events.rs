//! Detects events that are written after later rows have got their windows, which then lack them (protocol rule 67).

use std::sync::Arc;

use super::{CONTEXT, LoadMode, LoadTarget, RowRef, Schema, enrichment::ContextStatus, load::millis};
use crate::types::{Class, Result, Timestamp};

/// The earliest event that a bulk write has added to context windows. The default tracks nothing.
#[derive(Clone, Debug, Default)]
pub struct PastEvents {
    /// The schema, and its column of event times.
    rows: Option<(Arc<Schema>, usize)>,
    /// The columns with the times of the events.
    columns: Vec<usize>,
    is_history: bool,
    /// Labels from this time on are ignored.
    until: Timestamp,
    earliest: Option<Timestamp>,
}

impl PastEvents {
    /// Tracks the rows that a load of history creates, and all label times that are more than the map's lateness before `now`.
    /// Updates are [`LoadMode::Live`].
    pub fn new(target: LoadTarget<'_>, mode: LoadMode, now: Timestamp) -> Self {
        let Some((time, lateness)) = target.events else { return Self::default() };
        PastEvents {
            rows: target.schema.map(|schema| (schema.clone(), time)),
            columns: target.window_times,
            is_history: mode == LoadMode::History,
            until: Timestamp(now.0.saturating_sub(millis(lateness))),
            earliest: None,
        }
    }

    /// Records a packed row that was stored, or the values of a patch that was applied.
    pub fn record(&mut self, row: &[u8], is_created: bool) {
        let Some((schema, event_time)) = self.rows.as_ref().filter(|_| !self.columns.is_empty()) else {
            return;
        };
        let Ok(row) = RowRef::trusted(schema, row) else { return };
        let times = self.columns.iter().filter_map(|column| {
            let time = Timestamp(row.i64(*column)?);
            let is_past_label = column != event_time && time < self.until;
            (is_past_label || self.is_history && is_created).then_some(time)
        });
        self.earliest = times.chain(self.earliest).min();
    }

    /// The SQL condition for the rows whose windows may lack an event; none without events.
    pub fn condition(&self) -> Option<String> {
        let ((schema, time), earliest) = (self.rows.as_ref()?, self.earliest?);
        let (time, pending) =
            (schema.columns()[*time].name.replace('"', "\"\""), ContextStatus::Pending.text());
        Some(format!("\"{time}\" >= TIMESTAMP '{earliest}' AND {CONTEXT} <> '{pending}'"))
    }

    /// The warning, given whether a replay is under way or a query has `found` a row that meets the
    /// [condition](Self::condition). A writer that may not read gets none.
    pub fn warning(&self, map: &str, found: Result<bool>) -> Option<String> {
        let earliest = self.earliest?;
        let repair =
            format!("`embergrid job backfill {map} --recompute` repairs them, a plain backfill does not");
        match found {
            Ok(false) => None,
            Ok(true) => Some(format!(
                "rows from {earliest} on are served or replayed, or a replay is under way, so their windows may lack the events just written; {repair}"
            )),
            Err(error) if error.class == Class::Denied => None,
            Err(error) => Some(format!(
                "failed to check for replayed or served rows from {earliest} on: {}; their windows may lack the events just \
                 written; {repair}",
                error.message
            )),
        }
    }
}
