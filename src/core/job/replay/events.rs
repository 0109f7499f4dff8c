//! Derives events from stored rows, and transfers them to the job that needs them.
//!
//! An *event* is what a row contributes to a *window state*, the summary of an entity's events: its creation,
//! or a change of one of its labels. Events are not stored as such. So a job that computes window states,
//! such as a replay or a rebuild, evaluates them again from the rows.
//!
//! The rows for the map's own entity are in one partition. Those for a *section*, the windows of another
//! entity, may be in any. The job therefore [`pull`]s them from every partition, one page at a time. The
//! partition's primary evaluates the [`EventQuery`], and keeps no state between two pages. A reader from
//! outside the map, such as a row of another map, pulls the events of the map's own entity too.
//!
//! If the map has an archive, the job evaluates the same query itself, on the archived rows.

use std::{
    collections::BTreeSet,
    ops::{Range, RangeInclusive},
};

use embergrid_base::{row::RowRef, topology::partition_of_packed};
use embergrid_catalog::{JobPart, JobTally, RebuildScope};
use embergrid_definitions::{
    enrich::{Section, SectionEvent},
    expr::{RowInput, SLICE_STEPS, StepBudget},
    rolling::{Event, Horizons, Plan},
};
use embergrid_types::{Error, Key, MapId, PartitionId, Result, SchemaId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{
    streams::{ALL_HASHES, Position, StreamId, Streams},
    survey::Survey,
};
use crate::{
    job::{
        Sources,
        pace::{TimeSlice, yield_now},
    },
    partition::{MapView, created, entity_of},
    query::ScanCursor,
    store::Record,
};

/// The most rows that are read for one page.
const PAGE_ROWS: usize = 16_384;
/// The bytes of events at which a page is full.
const PAGE_BYTES: usize = 1 << 20;
/// The steps of expressions at which a page is full: about 16 ms.
const PAGE_STEPS: u64 = 16 * SLICE_STEPS;

/// Returns the event time of a stored row.
///
/// # Errors
/// `invalid` if the time is invalid or in the future. A row that was written before the map had `[rolling]`
/// was never checked for that, and then counts as no event.
pub(in crate::job) fn event_time(plan: &Plan, row: RowRef<'_>, now: Timestamp) -> Result<Timestamp> {
    let stated = plan.stated_time(row);

    // With `future = "now"`, a live write in the future would count at the present time instead. A stored row
    // cannot, so it is rejected then too.
    if plan.event_time(stated, now)? != stated {
        let column = &plan.schema.columns()[plan.time].name;
        return Err(Error::invalid(format!("`{column}` is {stated}, in the future")));
    }
    Ok(stated)
}

/// Returns the place of a stored row in the order in which the events of the map's own entity have arrived:
/// the log sequence number of its first write.
///
/// The rows from before the map had `[rolling]` were written in no meaningful order. They share the first
/// place, and so follow each other by event time.
pub(in crate::job) fn rolling_arrival(plan: &Plan, record: &Record) -> Result<i64> {
    let row = RowRef::trusted(&plan.schema, record.value())?;
    Ok(if row.is_null(plan.admitted) { i64::MIN } else { created(plan, record) })
}

/// Returns the events of a stored row for the map's sections: its creation, and the changes of its labels.
///
/// The events cover only the *series*, the aggregated values, that were added after the schema version
/// `added.start` and up to `added.end`. `failed` is called with the column of each feature whose `where`
/// fails on the row.
pub(in crate::job) fn section_events(
    view: &MapView,
    (key, row): (&Key, RowRef<'_>),
    steps: &StepBudget,
    added: Range<SchemaId>,
    now: Timestamp,
    failed: &mut dyn FnMut(usize),
) -> Result<Vec<SectionEvent>> {
    let Some(enricher) = &view.enricher else { return Ok(Vec::new()) };
    let Some(plan) = &view.rolling else { return Ok(Vec::new()) };

    let row_input = RowInput::row(row, key.payload(), steps);
    let time = event_time(plan, row, now)?;
    let mut events = enricher.events(&row_input, added.clone(), time, failed)?;
    events.extend(enricher.label_events((key, row), added, steps, failed)?);
    Ok(events)
}

/// An event of a stored row, for one window state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::job) struct StreamEvent {
    /// The window state that the event is for.
    pub(super) stream: StreamId,
    /// Whether it is a change of a label, and not the creation of the row.
    pub(super) is_label: bool,
    /// Its place in the [order in which the grid came to know the events](super::streams::Order::Knowledge).
    pub(super) arrival: i64,
    /// The event's [rank](super::streams::Streams::add_outside_read) among those with the same `arrival`.
    pub(super) rank: i64,
    /// The key of its row.
    pub(super) key: Key,
    /// The packed [`Event`].
    pub(super) packed: Vec<u8>,
}

impl StreamEvent {
    pub(super) fn position(&self) -> Position {
        Position { time: Timestamp(Event(&self.packed).time()), arrival: self.arrival }
    }

    /// Wraps one of the [`section_events`] of a row.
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
            rank: 0,
            key: key.clone(),
            packed: event.event,
        })
    }

    /// Wraps the packed event of the row with this key for the map's own entity.
    pub(in crate::job) fn of_rolling(map: MapId, key: Key, arrival: i64, packed: Vec<u8>) -> Result<Self> {
        let stream = StreamId(map, entity_of(&key)?);
        Ok(StreamEvent { stream, is_label: false, arrival, rank: 0, key, packed })
    }

    /// Evaluates the event of a row for the map's own entity, for a reader from outside the map.
    ///
    /// Such a reader has no place in the partition's log. So the event arrives at its admission time, and the
    /// log only orders the events that share one, as those of a batch do.
    fn of_rolling_by_admission(
        view: &MapView,
        plan: &Plan,
        record: &Record,
        (key, row): (&Key, RowRef<'_>),
        steps: &StepBudget,
        now: Timestamp,
    ) -> Result<Self> {
        let time = event_time(plan, row, now)?;
        let is_outlier = false;
        let packed = view.event_of(record, steps, time, is_outlier, &mut drop)?;

        let event = StreamEvent::of_rolling(view.map.id, key.clone(), plan.admitted_us(row), packed)?;
        Ok(StreamEvent { rank: rolling_arrival(plan, record)?.max(0), ..event })
    }
}

/// Selects events by their series and their window states.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::job) enum Wanted {
    /// For a replay: the events for all window states, with the series that were added up to this schema
    /// version.
    Ready(SchemaId),
    /// For a reader from outside the map: the events for the windows with these `ids`, which are those of
    /// sections, or the map's for its own entity. Each arrives at its admission time.
    ///
    /// The events of a section have the series that were added up to the schema version `level`, and those of
    /// the map's own entity have all.
    Windows { ids: Vec<MapId>, level: SchemaId },
    /// For a rebuild: the events for the window states in `scope` that the partitions `targets` hold.
    ///
    /// Each row gives only the series that it has already sent to the live window states. A backfill may yet
    /// send the others, which would then count twice. The rows of a map with an
    /// archive give all series, because its backfill sends no events. `level` is the version of the map's
    /// definition that the job has.
    Sent { scope: RebuildScope, targets: BTreeSet<PartitionId>, level: SchemaId },
}

/// A request for one page of the events of a partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EventQuery {
    /// The map.
    pub map: MapId,
    wanted: Wanted,
    /// The hashes of the window states in the job's sample.
    hashes: RangeInclusive<u64>,
    /// Cluster time at the job, which decides whether a row is in the future.
    now: Timestamp,
    /// The last key of the previous page; `None` for the first page.
    after: Option<Key>,
}

/// The answer to an [`EventQuery`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EventPage {
    events: Vec<StreamEvent>,
    /// The key after which the next page begins; `None` in the last page.
    last_key: Option<Key>,
    /// The counts of the rows that were read. A row on which an expression fails is rejected, and gives no
    /// event.
    tally: JobTally,
    /// The error of the first rejected row.
    rejection: Option<String>,
    /// The survey of the rows that were read. It is empty unless the reader is from outside the map.
    survey: Survey,
}

/// What the rows of a map have given, besides their events.
#[derive(Default)]
pub(in crate::job) struct Pulled {
    /// The counts of the rows in each partition.
    pub(in crate::job) parts: Vec<JobPart>,
    /// The latest event times among the rows that no longer exist.
    pub(in crate::job) horizons: Horizons,
    /// The survey is empty unless the events were for a reader from [outside the map](Wanted::Windows).
    pub(super) survey: Survey,
}

/// Adds the `wanted` events of all rows of a map to `streams`, which has a list of events for each window
/// state. Of an archive, the rows whose event and labels are all before `since` may be left out.
pub(in crate::job) async fn pull(
    sources: &Sources,
    map: MapId,
    wanted: &Wanted,
    since: Option<Timestamp>,
    streams: &mut Streams,
) -> Result<Pulled> {
    if sources.map(map)?.map.archive.is_some() {
        return pull_archived(sources, map, wanted, since, streams).await;
    }
    pull_partitions(sources, map, wanted, &sources.partitions(), streams).await
}

/// Like [`pull`], for the rows that some partitions have in memory.
pub(super) async fn pull_partitions(
    sources: &Sources,
    map: MapId,
    wanted: &Wanted,
    partitions: &[PartitionId],
    streams: &mut Streams,
) -> Result<Pulled> {
    let mut pulled = Pulled::default();
    for &partition in partitions {
        let mut part = JobPart::new(partition);
        let now = sources.time().await?;
        let mut query =
            EventQuery { map, wanted: wanted.clone(), hashes: streams.hashes(), now, after: None };
        loop {
            yield_now().await;
            let page = sources.retry(|| sources.host.pull_events(partition, query.clone())).await?;
            for event in &page.events {
                wanted.add(event, streams);
            }
            streams.make_room().await?;

            pulled.survey.merge(page.survey);
            part.tally += page.tally;
            if part.rejection.is_none() {
                part.rejection = page.rejection;
            }

            query.after = page.last_key;
            if query.after.is_none() {
                break;
            }
        }

        pulled.parts.push(part);
        pulled.horizons.merge(&sources.horizons(map, partition).await?);
    }
    Ok(pulled)
}

/// Like [`pull`], for a map with an archive.
async fn pull_archived(
    sources: &Sources,
    map: MapId,
    wanted: &Wanted,
    since: Option<Timestamp>,
    streams: &mut Streams,
) -> Result<Pulled> {
    let view = sources.map(map)?;
    let schema = view.map.schema().ok_or_else(|| Error::internal("a plain map has no events"))?;
    let mut parts: Vec<_> = sources.partitions().into_iter().map(JobPart::new).collect();
    let mut survey = Survey::default();
    let mut slice = TimeSlice::default();

    let mut scan = sources.scan_archive_for_job(map, since).await?;
    while let Some(rows) = scan.next().await? {
        let now = sources.time().await?;
        let query = EventQuery { map, wanted: wanted.clone(), hashes: ALL_HASHES, now, after: None };
        for archived in rows {
            let record = &archived.record;
            let row = RowRef::trusted(schema, record.value())?;
            let key = Key::from_packed(record.key())?;
            if matches!(wanted, Wanted::Windows { .. }) {
                survey.add_row(view, record, row);
            }

            let steps = StepBudget::for_row();
            let events = query.wanted_events(view, record, (&key, row), &steps);
            let part = &mut parts[usize::from(partition_of_packed(record.key(), sources.partition_count).0)];
            for event in part.count(record.key(), events).unwrap_or_default() {
                wanted.add(&event, streams);
            }
            streams.make_room().await?;
            slice.spend(steps.spent()).await;
        }
    }
    Ok(Pulled { parts, horizons: scan.horizons(), survey })
}

impl Wanted {
    /// Adds one of these events to the streams.
    fn add(&self, event: &StreamEvent, streams: &mut Streams) {
        match self {
            // A replay needs only the window states that its rows read.
            Wanted::Ready(_) => streams.add_event(event),
            Wanted::Windows { .. } => streams.add_outside_event(event),
            // A rebuild needs every window state that has an event.
            Wanted::Sent { .. } => streams.keep_event(event),
        }
    }
}

impl EventQuery {
    /// A query for all events of [these windows](Wanted::Windows).
    pub(super) fn of_windows(map: MapId, ids: Vec<MapId>, level: SchemaId, now: Timestamp) -> Self {
        EventQuery { map, wanted: Wanted::Windows { ids, level }, hashes: ALL_HASHES, now, after: None }
    }

    /// Computes the requested page, given all rows of the partition.
    ///
    /// The rows are visited in scan order, which is the same on every replica. So the query can continue at
    /// another primary, and no row is in two pages.
    ///
    /// # Errors
    /// `unavailable` if `view` is older than the query or than a row. `conflict` if a reader from outside
    /// the map knows an older definition.
    pub fn page(&self, view: &MapView, rows: Vec<Record>) -> Result<EventPage> {
        let behind = || Error::unavailable("this node does not know the map's latest definition yet");
        let (Wanted::Ready(level) | Wanted::Windows { level, .. } | Wanted::Sent { level, .. }) = self.wanted;
        let Some(schema) = view.map.schema() else { return Err(behind()) };
        if view.map.level() < level {
            return Err(behind());
        }

        // A feature that was redefined meanwhile would get no events, and count too little. The partitions
        // reject the results of the map's own jobs then, but not those of a reader from outside.
        let is_outside = matches!(self.wanted, Wanted::Windows { .. });
        if is_outside && view.map.level() > level {
            return Err(Error::conflict("the definition of a map whose windows are read has changed"));
        }

        let mut page = EventPage::default();
        let mut bytes = 0;
        let mut spent_steps = 0;
        for (row_count, record) in (1..).zip(ScanCursor::new(rows, self.after.as_ref())) {
            let row = RowRef::trusted(schema, record.value()).map_err(|_| behind())?;
            let steps = StepBudget::for_row();
            let key = Key::from_packed(record.key())?;

            if is_outside {
                page.survey.add_row(view, &record, row);
            }

            // A row on which an expression fails is counted as rejected, and does not fail the page.
            let events = self.wanted_events(view, &record, (&key, row), &steps);
            page.tally.count(&mut page.rejection, record.key(), events.as_ref().err());
            for event in events.unwrap_or_default() {
                if self.hashes.contains(&event.stream.stable_hash()) {
                    let StreamId(_, entity) = &event.stream;
                    bytes += entity.packed().len() + record.key().len() + event.packed.len();
                    page.events.push(event);
                }
            }

            spent_steps += steps.spent();
            if row_count >= PAGE_ROWS || bytes >= PAGE_BYTES || spent_steps >= PAGE_STEPS {
                return Ok(EventPage { last_key: Some(key), ..page });
            }
        }
        Ok(page)
    }

    /// The events of one row that the query wants, whatever their hashes.
    pub(super) fn wanted_events(
        &self,
        view: &MapView,
        record: &Record,
        (key, row): (&Key, RowRef<'_>),
        steps: &StepBudget,
    ) -> Result<Vec<StreamEvent>> {
        let mut events = Vec::new();
        if let Wanted::Windows { ids, .. } = &self.wanted
            && let Some(plan) = &view.rolling
            && ids.contains(&self.map)
        {
            events.push(StreamEvent::of_rolling_by_admission(
                view,
                plan,
                record,
                (key, row),
                steps,
                self.now,
            )?);
        }

        for event in self.wanted_section_events(view, (key, row), steps)? {
            events.push(StreamEvent::of_section(view, (key, row), event)?);
        }
        Ok(events)
    }

    /// The [wanted events](Self::wanted_events) that are for sections.
    fn wanted_section_events(
        &self,
        view: &MapView,
        (key, row): (&Key, RowRef<'_>),
        steps: &StepBudget,
    ) -> Result<Vec<SectionEvent>> {
        let Some(enricher) = &view.enricher else { return Ok(Vec::new()) };
        let level = match &self.wanted {
            Wanted::Windows { ids, .. } if *ids == [self.map] => return Ok(Vec::new()),
            Wanted::Ready(level) | Wanted::Windows { level, .. } => *level,
            Wanted::Sent { .. } if view.map.archive.is_some() => enricher.progress.sent,
            Wanted::Sent { .. } => enricher.progress_of(row).sent,
        };

        // Failures of `where` are ignored: they were counted when the row first sent its events.
        let mut events = section_events(view, (key, row), steps, SchemaId(0)..level, self.now, &mut drop)?;
        events.retain(|SectionEvent { section, entity, .. }| {
            let id = self.map.section(*section);
            match &self.wanted {
                Wanted::Ready(_) => true,
                Wanted::Windows { ids, .. } => ids.contains(&id),
                Wanted::Sent { scope, targets, .. } => {
                    targets.contains(&enricher.partition_of(entity)) && scope.contains(id, entity.packed())
                }
            }
        });
        Ok(events)
    }
}
