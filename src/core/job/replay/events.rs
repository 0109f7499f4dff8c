//! The events of stored rows, and the pages in which a job pulls them from other partitions.

use std::{
    collections::BTreeSet,
    ops::{Range, RangeInclusive},
};

use embergrid_base::row::RowRef;
use embergrid_catalog::{JobPart, JobTally, RebuildScope};
use embergrid_definitions::{
    enrich::{Section, SectionEvent},
    expr::{Source, StepBudget, TURN_STEPS},
    rolling::{Event, Plan},
};
use embergrid_types::{Error, Key, MapId, PartitionId, Result, SchemaId, Timestamp};
use serde::{Deserialize, Serialize};

use super::streams::{StreamId, Streams};
use crate::{
    job::{Pass, pace::yield_now},
    partition::{MapView, created, entity_of},
    query::ScanCursor,
    store::Record,
};

/// The most rows of a page, and the bytes and the steps of expressions at which it is full.
const PAGE_ROWS: usize = 16_384;
const PAGE_BYTES: usize = 1 << 20;
const PAGE_STEPS: u64 = 16 * TURN_STEPS;

/// The event time of a stored row. A row that is older than `[rolling]` was never checked, and is no event if
/// its time is invalid.
pub(in crate::job) fn event_time(plan: &Plan, row: RowRef<'_>, now: Timestamp) -> Result<Timestamp> {
    let stated = plan.stated_time(row);
    if plan.event_time(stated, now)? != stated {
        let column = &plan.schema.columns()[plan.time].name;
        return Err(Error::invalid(format!("`{column}` is {stated}, in the future")));
    }
    Ok(stated)
}

/// The arrival of a stored row among the events of the map's own entity. The rows from before `[rolling]`
/// were written in no meaningful order, so they share the first place, and follow each other by event time.
pub(in crate::job) fn rolling_arrival(plan: &Plan, record: &Record) -> Result<i64> {
    let row = RowRef::trusted(&plan.schema, record.value())?;
    Ok(if row.is_null(plan.admitted) { i64::MIN } else { created(plan, record) })
}

/// The events of a stored row for the series in `added`: its creation, and the changes of its labels.
pub(in crate::job) fn section_events(
    view: &MapView,
    (key, row): (&Key, RowRef<'_>),
    steps: &StepBudget,
    added: Range<SchemaId>,
    now: Timestamp,
    failed: &mut dyn FnMut(usize),
) -> Result<Vec<SectionEvent>> {
    let Some((enricher, plan)) = view.enricher.as_ref().zip(view.rolling.as_ref()) else {
        return Ok(Vec::new());
    };
    let source = Source::row(row, key.payload(), steps);
    let mut events = enricher.events(&source, added.clone(), event_time(plan, row, now)?, failed)?;
    events.extend(enricher.label_events((key, row), added, steps, failed)?);
    Ok(events)
}

/// An event of a stored row, for one window state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::job) struct StreamEvent {
    pub(super) stream: StreamId,
    pub(super) is_label: bool,
    /// Its place in the [order of knowledge](super::streams::Order::Knowledge).
    pub(super) arrival: i64,
    /// The key of its row.
    pub(super) key: Key,
    pub(super) packed: Vec<u8>,
}

impl StreamEvent {
    /// One of the [`section_events`] of a row.
    pub(super) fn of_section(
        view: &MapView,
        (key, row): (&Key, RowRef<'_>),
        event: SectionEvent,
    ) -> Result<Self> {
        let section = view.enricher.as_ref().and_then(|enricher| enricher.section(event.section));
        let windows =
            section.and_then(Section::windows).ok_or_else(|| Error::internal("an event has no section"))?;

        Ok(StreamEvent {
            stream: StreamId(windows.id, event.entity),
            is_label: windows.on.is_some(),
            arrival: windows.admitted_us(row, Event(&event.event))?,
            key: key.clone(),
            packed: event.event,
        })
    }

    /// The event for the map's own entity.
    pub(in crate::job) fn of_rolling(map: MapId, key: Key, arrival: i64, packed: Vec<u8>) -> Result<Self> {
        Ok(StreamEvent { stream: StreamId(map, entity_of(&key)?), is_label: false, arrival, key, packed })
    }
}

/// Selects events by their series and their window states.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::job) enum Wanted {
    /// For a replay: the series that were added up to here.
    Ready(SchemaId),
    /// For a rebuild: the series that each row has sent to some window states of some partitions. A seed may
    /// yet send the others.
    Sent { scope: RebuildScope, targets: BTreeSet<PartitionId>, level: SchemaId },
}

/// The events that one pass of a job needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EventQuery {
    /// The map.
    pub map: MapId,
    wanted: Wanted,
    /// The hashes of the streams.
    hashes: RangeInclusive<u64>,
    now: Timestamp,
    /// The last key of the page before.
    after: Option<Key>,
}

/// Some events of one partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EventPage {
    events: Vec<StreamEvent>,
    /// The key after which the next page begins; none after the last page.
    last_key: Option<Key>,
    /// Its rows. One on which an expression fails is refused, and is no event.
    tally: JobTally,
    refusal: Option<String>,
}

/// Adds the events of a partition to the streams, and counts its rows. The query may narrow with each page.
pub(in crate::job) async fn pull(
    pass: &Pass,
    source: PartitionId,
    wanted: &Wanted,
    now: Timestamp,
    streams: &mut Streams,
) -> Result<JobPart> {
    let mut part = JobPart::new(source);
    let mut after = None;
    loop {
        yield_now().await;
        let query =
            EventQuery { map: pass.job.map, wanted: wanted.clone(), hashes: streams.hashes(), now, after };
        let page = pass.retry(|| pass.host.pull_events(source, query.clone())).await?;
        for event in &page.events {
            if matches!(wanted, Wanted::Sent { .. }) {
                streams.keep(&event.stream);
            }
            streams.add_event(event);
        }
        part.tally += page.tally;
        (part.refusal, after) = (part.refusal.take().or(page.refusal), page.last_key);
        if after.is_none() {
            return Ok(part);
        }
    }
}

impl EventQuery {
    /// One page of the events of a partition, given all of its rows. Pages are in scan order, so a position
    /// stays valid at another replica, and no row is in two pages.
    ///
    /// # Errors
    /// `unavailable` if `view` is older than the query or than a row.
    pub fn page(&self, view: &MapView, rows: Vec<Record>) -> Result<EventPage> {
        let behind = || Error::unavailable("this node does not know the map's latest definition yet");
        let (Wanted::Ready(level) | Wanted::Sent { level, .. }) = self.wanted;
        let schema = view.map.schema().filter(|_| view.map.level() >= level).ok_or_else(behind)?;
        let mut page = EventPage::default();
        let mut bytes = 0;
        let mut spent = 0;
        for (count, record) in (1..).zip(ScanCursor::new(rows, self.after.as_ref())) {
            let row = RowRef::trusted(schema, record.value()).map_err(|_| behind())?;
            let steps = StepBudget::for_row();
            let key = Key::from_packed(record.key())?;
            let events = self.events(view, (&key, row), &steps);
            page.tally.count(&mut page.refusal, record.key(), events.as_ref().err());
            for event in events.into_iter().flatten() {
                let event = StreamEvent::of_section(view, (&key, row), event)?;
                if self.hashes.contains(&event.stream.stable_hash()) {
                    bytes += event.stream.1.packed().len() + record.key().len() + event.packed.len();
                    page.events.push(event);
                }
            }
            spent += steps.spent();
            if count >= PAGE_ROWS || bytes >= PAGE_BYTES || spent >= PAGE_STEPS {
                return Ok(EventPage { last_key: Some(key), ..page });
            }
        }
        Ok(page)
    }

    fn events(
        &self,
        view: &MapView,
        (key, row): (&Key, RowRef<'_>),
        steps: &StepBudget,
    ) -> Result<Vec<SectionEvent>> {
        let Some(enricher) = &view.enricher else { return Ok(Vec::new()) };
        let upto = |level| section_events(view, (key, row), steps, SchemaId(0)..level, self.now, &mut drop);
        match &self.wanted {
            Wanted::Ready(level) => upto(*level),
            Wanted::Sent { scope, targets, .. } => {
                let mut events = upto(enricher.progress_of(row).sent)?;
                events.retain(|SectionEvent { section, entity, .. }| {
                    targets.contains(&enricher.partition_of(entity))
                        && scope.contains(self.map.section(*section), entity.packed())
                });
                Ok(events)
            }
        }
    }
}
