//! The events of stored rows, and the pages in which a job pulls them from other partitions.
//!
//! ```text
//! for each event   the lengths of the three fields below (4 each), 1 for a label or else 0,
//!                  the name of its stream, the packed key of its row, the packed event
//! ```

use std::{
    collections::BTreeSet,
    ops::{Range, RangeInclusive},
};

use embergrid_base::{
    row::RowRef,
    types::{Error, Key, MapId, PartitionId, Result, SchemaId, Timestamp},
};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use super::streams::Streams;
use crate::{
    catalog::{JobPart, JobTally, RebuildScope},
    enrich::SectionEvent,
    expr::{Source, StepBudget, TURN_STEPS},
    job::{Pass, pace::yield_now},
    partition::MapView,
    query::ScanCursor,
    rolling::Plan,
    store::Record,
};

/// The most rows of a page, and the bytes and the steps of expressions at which it is full.
const PAGE_ROWS: usize = 16_384;
const PAGE_BYTES: usize = 1 << 20;
const PAGE_STEPS: u64 = 16 * TURN_STEPS;

/// The event time of a stored row. A row that is older than `[rolling]` was never checked, and is no event if its time is invalid.
pub(in crate::job) fn event_time(plan: &Plan, row: RowRef<'_>, now: Timestamp) -> Result<Timestamp> {
    let stated = plan.stated_time(row);
    if plan.event_time(stated, now)? != stated {
        let column = &plan.schema.columns()[plan.time].name;
        return Err(Error::invalid(format!("`{column}` is {stated}, in the future")));
    }
    Ok(stated)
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

/// Identifies the events of one window state: the number of a section, or none for the map's own entity, and the entity.
pub(in crate::job) fn stream_name(section: Option<u8>, entity: &[u8]) -> SmallVec<[u8; 32]> {
    let mut name = SmallVec::from_slice(&[u8::from(section.is_some()), section.unwrap_or(0)]);
    name.extend_from_slice(entity);
    name
}

/// The inverse of [`stream_name`].
pub(super) fn split_name(name: &[u8]) -> Option<(Option<u8>, &[u8])> {
    let (&[is_section, number], entity) = name.split_first_chunk()?;
    Some(((is_section == 1).then_some(number), entity))
}

/// An event in a replay.
#[derive(Clone, Copy, Debug)]
pub(in crate::job) struct StreamEvent<'a> {
    pub(in crate::job) stream: &'a [u8],
    pub(in crate::job) is_label: bool,
    /// The packed key of its row.
    pub(in crate::job) key: &'a [u8],
    pub(in crate::job) packed: &'a [u8],
}

impl<'a> StreamEvent<'a> {
    /// Passes the events of a row's sections to `take`.
    pub(in crate::job) fn each(
        view: &MapView,
        key: &[u8],
        events: &[SectionEvent],
        mut take: impl FnMut(StreamEvent<'_>),
    ) {
        for SectionEvent { section, entity, event } in events {
            let windows = view.enricher.as_ref().and_then(|enricher| enricher.section(*section)?.windows());
            let is_label = windows.is_some_and(|windows| windows.on.is_some());
            take(StreamEvent {
                stream: &stream_name(Some(*section), entity.packed()),
                is_label,
                key,
                packed: event,
            });
        }
    }

    fn pack(self, page: &mut Vec<u8>) {
        let fields = [self.stream, self.key, self.packed];
        fields.iter().for_each(|field| page.extend_from_slice(&(field.len() as u32).to_le_bytes()));
        page.push(u8::from(self.is_label));
        fields.iter().for_each(|field| page.extend_from_slice(field));
    }

    fn unpack(page: &mut &'a [u8]) -> Option<Self> {
        let mut length = || Some(u32::from_le_bytes(*page.split_off(..4)?.first_chunk()?) as usize);
        let (stream, key, packed) = (length()?, length()?, length()?);
        let is_label = *page.split_off_first()? == 1;
        let (stream, key, packed) =
            (page.split_off(..stream)?, page.split_off(..key)?, page.split_off(..packed)?);
        Some(StreamEvent { stream, is_label, key, packed })
    }
}

/// Selects events by their series and their window states.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::job) enum Wanted {
    /// For a replay: the series that were added up to here.
    Ready(SchemaId),
    /// For a rebuild: the series that each row has sent to some window states of some partitions. A seed may yet send the others.
    Sent { scope: RebuildScope, targets: BTreeSet<PartitionId>, level: SchemaId },
}

/// The events that one pass of a job needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EventQuery {
    /// The map.
    pub map: MapId,
    wanted: Wanted,
    /// The hashes of the names of the streams.
    hashes: RangeInclusive<u64>,
    now: Timestamp,
    /// The last key of the page before.
    after: Option<Key>,
}

/// Some events of one partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EventPage {
    packed: Vec<u8>,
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
    let (mut part, mut after) = (JobPart::new(source), None);
    loop {
        yield_now().await;
        let query =
            EventQuery { map: pass.job.map, wanted: wanted.clone(), hashes: streams.hashes(), now, after };
        let page = pass.retry(|| pass.host.pull_events(source, query.clone())).await?;
        let mut rest = &page.packed[..];
        while let Some(event) = StreamEvent::unpack(&mut rest) {
            if matches!(wanted, Wanted::Sent { .. }) {
                streams.keep(event.stream);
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
    /// One page of the events of a partition, given all of its rows. Pages are in scan order, so a position stays valid at another
    /// replica, and no row is in two pages.
    ///
    /// # Errors
    /// `unavailable` if `view` is older than the query or than a row.
    pub fn page(&self, view: &MapView, rows: Vec<Record>) -> Result<EventPage> {
        let behind = || Error::unavailable("this node does not know the map's latest definition yet");
        let (Wanted::Ready(level) | Wanted::Sent { level, .. }) = self.wanted;
        let schema = view.map.schema().filter(|_| view.map.level() >= level).ok_or_else(behind)?;
        let (mut page, mut spent) = (EventPage::default(), 0);
        for (count, record) in (1..).zip(ScanCursor::new(rows, self.after.as_ref())) {
            let (row, steps) =
                (RowRef::trusted(schema, record.value()).map_err(|_| behind())?, StepBudget::for_row());
            let key = Key::from_packed(record.key())?;
            let events = self.events(view, (&key, row), &steps);
            page.tally.count(&mut page.refusal, record.key(), events.as_ref().err());
            StreamEvent::each(view, record.key(), &events.unwrap_or_default(), |event| {
                if self.hashes.contains(&xxh3_64(event.stream)) {
                    event.pack(&mut page.packed);
                }
            });
            spent += steps.spent();
            if count >= PAGE_ROWS || page.packed.len() >= PAGE_BYTES || spent >= PAGE_STEPS {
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
