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
    /// If set, events from this time on are ignored.
    until: Option<Timestamp>,
    earliest: Option<Timestamp>,
}

impl PastEvents {
    /// Tracks the rows of a load and their labels, if it is history.
    pub fn of_load(target: LoadTarget<'_>, mode: LoadMode) -> Self {
        if mode == LoadMode::History { Self::new(target) } else { Self::default() }
    }

    /// Tracks the label times that updates state, and that are more than the map's lateness before `now`.
    pub fn of_updates(mut target: LoadTarget<'_>, now: Timestamp) -> Self {
        let Some((time, lateness)) = target.events else { return Self::default() };
        target.window_times.retain(|column| *column != time);
        let until = Timestamp(now.0.saturating_sub(millis(lateness)));
        PastEvents { until: Some(until), ..Self::new(target) }
    }

    fn new(target: LoadTarget<'_>) -> Self {
        let rows = target.schema.cloned().zip(target.events.map(|(time, _)| time));
        PastEvents { rows, columns: target.window_times, until: None, earliest: None }
    }

    /// Records a packed row that was created, or the values of a patch that was applied.
    pub fn record(&mut self, row: &[u8]) {
        let Some((schema, _)) = &self.rows else { return };
        let Ok(row) = RowRef::trusted(schema, row) else { return };
        let times = self.columns.iter().filter_map(|column| row.i64(*column)).map(Timestamp);
        let times = times.filter(|time| self.until.is_none_or(|until| *time < until));
        self.earliest = times.chain(self.earliest).min();
    }

    /// The SQL condition for the rows whose windows may lack an event; none without events.
    pub fn condition(&self) -> Option<String> {
        let ((schema, time), earliest) = (self.rows.as_ref()?, self.earliest?);
        let (time, pending) =
            (schema.columns()[*time].name.replace('"', "\"\""), ContextStatus::Pending.text());
        Some(format!("\"{time}\" > TIMESTAMP '{earliest}' AND {CONTEXT} <> '{pending}'"))
    }

    /// The warning, given whether a query has `found` a row that meets the [condition](Self::condition). A writer that may not
    /// read gets none.
    pub fn warning(&self, map: &str, found: Result<bool>) -> Option<String> {
        let earliest = self.earliest?;
        let repair =
            format!("`embergrid job backfill {map} --recompute` repairs them, a plain backfill does not");
        match found {
            Ok(false) => None,
            Ok(true) => Some(format!(
                "rows after {earliest} are already replayed or served, so their windows may lack the events just written; {repair}"
            )),
            Err(error) if error.class == Class::Denied => None,
            Err(error) => Some(format!(
                "failed to check for replayed or served rows after {earliest}: {}; their windows may lack the events just \
                 written; {repair}",
                error.message
            )),
        }
    }
}
