//! The part of a [retrieval](super) that runs on the primaries: it turns their rows into pages of events.
//!
//! Only the events of the entities that the client asks about travel, but every row is added to the
//! [`Survey`].

use std::mem;

use embergrid_base::row::RowRef;
use embergrid_definitions::{expr::StepBudget, rolling::Event};
use embergrid_types::{Error, Key, MapId, Result, SchemaId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{
    job::replay::{
        events::{EventQuery, StreamEvent},
        filter::StreamFilter,
        streams::StreamId,
        survey::Survey,
    },
    partition::{MapView, entity_of, no_features},
    store::Record,
};

/// The steps that are charged for each row of a scan, in addition to those of its expressions.
const ROW_STEPS: u64 = 100;
/// The steps that are charged for each event of a page.
const EVENT_STEPS: u64 = 300;

/// Selects the events for a retrieval. The primaries evaluate it on all rows of the map.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RetrievalQuery {
    /// The map.
    pub map: MapId,
    /// The schema for which the retrieval was compiled.
    pub(super) schema: SchemaId,
    /// The ids of the window states that have a wanted feature.
    pub(super) ids: Vec<MapId>,
    /// The schema version up to which the series of sections are backfilled.
    pub(super) level: SchemaId,
    pub(super) is_history: bool,
    pub(super) now: Timestamp,
    /// It keeps most events that no pair needs off the network.
    pub(super) filter: StreamFilter,
}

/// The result of a [`RetrievalQuery`] for some rows.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RetrievalPage {
    /// Each is for the stream of its entity under the map's id. The last byte of the packed event is added to
    /// it, and is the index of its window state among those of the query.
    pub(super) events: Vec<StreamEvent>,
    pub(super) survey: Survey,
    bytes: usize,
}

impl RetrievalPage {
    /// Its memory in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl RetrievalQuery {
    /// Its memory in bytes.
    pub fn bytes(&self) -> usize {
        self.filter.bytes()
    }

    /// Prepares the query for the rows of one node.
    ///
    /// # Errors
    /// `unavailable` if the map has another schema by now, so that its events may have other series.
    pub fn compile(&self, view: &MapView) -> Result<RetrievalScan> {
        if view.map.schema().map(|schema| schema.id()) != Some(self.schema) {
            return Err(Error::unavailable("the map was altered while it was read").hint("try again"));
        }
        let events = EventQuery::of_windows(self.map, self.ids.clone(), self.level, self.now);
        Ok(RetrievalScan { query: self.clone(), events })
    }
}

/// A compiled [`RetrievalQuery`].
#[derive(Debug)]
pub struct RetrievalScan {
    query: RetrievalQuery,
    events: EventQuery,
}

impl RetrievalScan {
    /// Adds the wanted events of a row to a page. `view` is that for which the scan was compiled.
    pub fn add(
        &self,
        view: &MapView,
        page: &mut RetrievalPage,
        record: &Record,
        steps: &StepBudget,
    ) -> Result<()> {
        let RetrievalQuery { map, ids, is_history, filter, .. } = &self.query;
        let plan = view.rolling.as_ref().ok_or_else(|| no_features(view))?;
        let row = RowRef::trusted(&plan.schema, record.value())?;
        let key = Key::from_packed(record.key())?;
        steps.spend(ROW_STEPS);
        page.survey.add_row(view, record, row);

        // The key names the map's own entity, so most rows of a small frame need no evaluation.
        if *ids == [*map] && !filter.may_contain(&StreamId(*map, entity_of(&key)?)) {
            return Ok(());
        }

        // A row on which an expression fails has no events, as in the live windows after a backfill.
        for mut event in self.events.wanted_events(view, record, (&key, row), steps).unwrap_or_default() {
            let id = mem::replace(&mut event.stream.0, *map);
            let Some(index) = ids.iter().position(|wanted| *wanted == id) else { continue };
            if !filter.may_contain(&event.stream) {
                continue;
            }

            event.arrival = known_us(*is_history, Event(&event.packed).time(), event.arrival);
            // A map has fewer than 128 sections.
            event.packed.push(index as u8);
            page.bytes += size_of::<StreamEvent>() + record.key().len() + event.packed.len();
            page.events.push(event);
            steps.spend(EVENT_STEPS);
        }
        Ok(())
    }
}

/// The time after which pairs see an event, in microseconds.
///
/// It is never before the event time. A writer's clock may be ahead of the cluster's, and a pair with the
/// time of such an event would otherwise count the very event that it asks about.
fn known_us(is_history: bool, time_ms: i64, admitted_us: i64) -> i64 {
    let time_us = Timestamp(time_ms).as_micros();
    if is_history { time_us } else { time_us.max(admitted_us) }
}
