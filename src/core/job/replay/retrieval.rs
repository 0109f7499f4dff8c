//! Point-in-time retrieval: the features that entities had at given times (protocol rule 67).
//!
//! A retrieval is a replay whose reads come from a client, and count as no events. Each *pair* of an entity
//! and a time is a read in the entity's [stream](Streams). The events of the stored rows are added, and the
//! stream is folded with the code of the live path. A pair sees the events that were known strictly before its
//! time.
//!
//! An entity may have several *window states* (summaries of its events), as when one counts rows and another
//! one labels. They share one stream here, so that all features of a pair are computed in the same pass.
//!
//! The streams may not fit into memory at once. So the caller repeats these steps for each *pass*:
//!
//! 1. [`Retrieval::add_reads`] opens the streams, and returns the query for their events.
//! 2. The primaries evaluate that on their rows, and [`Retrieval::add_page`] takes the results.
//! 3. [`Retrieval::fold`] computes the features of the pairs in this pass.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeMap, mem};

use embergrid_base::row::{Column, Kind, RowRef, Scalar, WindowsName, parse_entity, tuple};
use embergrid_definitions::{
    enrich::{NamedFeature, NamedWindows},
    expr::StepBudget,
    rolling::{Event, Horizons, WindowState},
};
use embergrid_types::{Error, Key, KeyRef, MapId, Result, SchemaId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{
    events::{EventQuery, StreamEvent},
    streams::{ALL_HASHES, Order, Position, Role, StreamId, Streams},
    unscored::ScoreSurvey,
};
use crate::{
    job::pace::TimeSlice,
    partition::{MapView, entity_of, no_features},
    store::Record,
};

/// The bytes of values at which a batch of results is full.
const BATCH_BYTES: usize = 256 << 10;
/// A retrieval fails if it gets less memory than this for its streams, because it would need too many passes.
const MIN_BUDGET: usize = 1 << 20;
/// The usual delay, at most, between a live event and its arrival, in microseconds.
const USUAL_DELAY_US: i64 = 60_000_000;
/// The steps that are charged for each row of a scan, in addition to those of its expressions.
const ROW_STEPS: u64 = 100;
/// The steps that are charged for each event of a page.
const EVENT_STEPS: u64 = 300;

/// What a client asks for.
#[derive(Debug)]
pub struct RetrievalRequest {
    /// The kind of entity; by default the map's own.
    pub entity: Option<String>,
    /// The names of the features; all of that entity if it is empty.
    pub features: Vec<String>,
    /// Whether events count as known at their event times, and not when they arrived.
    pub is_history: bool,
    /// The entity of each pair, as [text](parse_entity).
    pub entities: Vec<String>,
    /// The time of each pair, in milliseconds since the Unix epoch.
    pub times_ms: Vec<i64>,
}

/// The features of some pairs.
#[derive(Debug, Default)]
pub struct RetrievedBatch {
    /// The indices of the pairs in the request.
    pub pairs: Vec<u32>,
    /// The values of each of them, as [tuples](tuple).
    pub values: Vec<u8>,
    /// How many of them lack a value because the stored rows do not determine it.
    pub incomplete: u32,
}

/// Asks for memory: the streams now take this many bytes in all.
type Reserve = Box<dyn Fn(usize) -> Result<()> + Send + Sync>;

/// A retrieval in progress.
pub struct Retrieval {
    request: RetrievalRequest,
    map_name: String,
    /// The name and the type of the entity.
    entity: Column,
    /// The name of the map's column of event times.
    time_column: String,
    /// The window states of the entity that have a wanted feature.
    windows: Vec<NamedWindows>,
    outputs: Vec<Output>,
    /// The query of each pass, apart from its filter.
    query: RetrievalQuery,
    /// What the scans have found out about all rows of the map.
    survey: Survey,
    streams: Streams,
    reserve: Reserve,
    slice: TimeSlice,
}

/// A feature that the client wants.
struct Output {
    /// The index of its window state in [`Retrieval::windows`].
    windows: usize,
    feature: NamedFeature,
    /// The written columns that its events are computed from.
    inputs: Vec<usize>,
}

impl Retrieval {
    /// Checks a request at cluster time `now`. The retrieval holds up to `budget` bytes of reads and events at
    /// a time, or fewer if `reserve` does not grant so many.
    ///
    /// # Errors
    /// `invalid` if the map lacks the entity or a feature, or a feature awaits its backfill.
    pub fn new(
        view: &MapView,
        mut request: RetrievalRequest,
        now: Timestamp,
        budget: usize,
        reserve: Reserve,
    ) -> Result<Self> {
        let map = &view.map;
        let plan = view.rolling.as_ref().ok_or_else(|| no_features(view))?;
        let columns = plan.schema.columns();
        if request.entities.len() != request.times_ms.len() {
            return Err(Error::invalid(format!(
                "the request has {} entities, but {} times",
                request.entities.len(),
                request.times_ms.len()
            )));
        }
        for time_ms in &mut request.times_ms {
            *time_ms = plan.event_time(Timestamp(*time_ms), now)?.0;
        }

        let entity = match request.entity.take() {
            Some(entity) => entity,
            None => columns[plan.schema.affinity().ok_or_else(|| no_features(view))?].name.clone(),
        };
        let name = WindowsName { map: map.name.clone(), entity };
        let (windows, outputs) = select_features(view, &name, &request.features)?;

        let mut inputs: Vec<_> = outputs.iter().flat_map(|output| &output.inputs).copied().collect();
        inputs.sort_unstable();
        inputs.dedup();
        let query = RetrievalQuery {
            schema: plan.schema.id(),
            ids: windows.iter().map(|windows| windows.id).collect(),
            level: map.enrichment.ready,
            inputs,
            is_history: request.is_history,
            now,
            map: map.id,
            filter: StreamFilter::default(),
        };

        let kind = windows.first().map_or(Kind::Str, |windows| windows.entity_kind);
        Ok(Retrieval {
            request,
            map_name: name.map,
            entity: Column::new(name.entity, kind),
            time_column: columns[plan.time].name.clone(),
            windows,
            outputs,
            query,
            survey: Survey::default(),
            streams: Streams::new(ALL_HASHES, budget, Order::Knowledge),
            reserve,
            slice: TimeSlice::default(),
        })
    }

    /// The name and the type of the entity.
    pub fn entity(&self) -> &Column {
        &self.entity
    }

    /// The name of the map's column of event times.
    pub fn time_column(&self) -> &str {
        &self.time_column
    }

    /// The columns of the result.
    pub fn columns(&self) -> Vec<Column> {
        let features = self.outputs.iter().map(|output| &output.feature);
        features.map(|feature| Column::new(feature.name.clone(), feature.kind).nullable()).collect()
    }

    /// Begins a pass with the reads of its pairs. Returns the query for their events.
    ///
    /// # Errors
    /// `invalid` if an entity is not of its type, and the errors of `reserve`.
    pub async fn add_reads(&mut self) -> Result<RetrievalQuery> {
        let count = u32::try_from(self.request.entities.len())
            .map_err(|_| Error::invalid("the request has too many pairs"))?;
        for index in 0..count {
            let text = &self.request.entities[index as usize];
            let entity = parse_entity(&self.entity.name, self.entity.kind, text)?;
            let id = StreamId(self.query.map, Key::new(KeyRef::Bytes(&entity), None)?);
            let time = Timestamp(self.request.times_ms[index as usize]);
            self.streams.add_outside_read(&id, Position { time, arrival: time.as_micros() }, index);

            self.fit_memory()?;
            self.slice.spend(0).await;
        }

        Ok(RetrievalQuery { filter: StreamFilter::of(&self.streams), ..self.query.clone() })
    }

    /// Whether this pass has any pairs. It loses some to later passes whenever memory runs short.
    pub fn has_reads(&self) -> bool {
        self.streams.ids().next().is_some()
    }

    /// Adds the events of a page.
    ///
    /// # Errors
    /// Those of `reserve`.
    pub async fn add_page(&mut self, page: RetrievalPage) -> Result<()> {
        self.survey.merge(page.survey);
        for event in page.events {
            self.streams.add_event(&event);
            self.fit_memory()?;
            self.slice.spend(0).await;
        }
        Ok(())
    }

    /// Reserves the memory of the streams. While the node lacks it, more of them are left to later passes.
    fn fit_memory(&mut self) -> Result<()> {
        loop {
            let bytes = self.streams.bytes();
            let Err(error) = (self.reserve)(bytes) else { return Ok(()) };
            self.streams.set_budget((bytes / 2).max(MIN_BUDGET));
            if self.streams.bytes() == bytes {
                return Err(error);
            }
        }
    }

    /// Ends a pass that has all its events, and gives the features of its pairs to `emit`. `horizons` are the
    /// latest event times among the expired rows. They must have been read after the rows.
    ///
    /// # Errors
    /// `invalid` if the request should have had the option `history`.
    pub async fn fold<F: Future<Output = ()>>(
        &mut self,
        horizons: &Horizons,
        mut emit: impl FnMut(RetrievedBatch) -> F,
    ) -> Result<()> {
        self.check_times_are_known(horizons)?;
        let horizons: Vec<_> = self.outputs.iter().map(|output| self.horizon_of(output, horizons)).collect();

        let mut batch = RetrievedBatch::default();
        for mut stream in self.streams.drain().into_values() {
            let mut states = vec![Vec::new(); self.windows.len()];
            stream.sort();
            for (role, time, _, event) in stream.items() {
                if let Role::Read(pair) = role {
                    batch.pairs.push(pair);
                    self.read(&states, time, &horizons, &mut batch);
                } else if let Some((&index, packed)) = event.0.split_last() {
                    let index = usize::from(index);
                    let layout = &self.windows[index].plan.layout;
                    states[index] = WindowState(&states[index]).fold(layout, Event(packed));
                }

                if batch.values.len() >= BATCH_BYTES {
                    emit(mem::take(&mut batch)).await;
                }
                let state_bytes: usize = states.iter().map(Vec::len).sum();
                self.slice.spend(state_bytes as u64).await;
            }
        }

        if !batch.pairs.is_empty() {
            emit(batch).await;
        }
        Ok(())
    }

    /// Goes on to the pairs that the last pass has left out. Returns whether there may be any.
    pub fn begin_next_pass(&mut self) -> bool {
        self.streams.begin_next_range()
    }

    /// Rejects times at which the map had events by their event times, but the grid knew none of them yet.
    ///
    /// That happens when old rows were written as live ones. All windows would then be empty, which is true of
    /// what the grid knew, but not what anybody wants to train on.
    fn check_times_are_known(&self, horizons: &Horizons) -> Result<()> {
        // If rows have expired, the grid has known earlier events than the stored rows show.
        if self.request.is_history || horizons.get(self.query.map).is_some() {
            return Ok(());
        }

        // The first live events arrive a little after their times, and a frame may well begin with those.
        let Survey { first_event_ms, first_admitted_us, .. } = self.survey;
        let latest_us = first_admitted_us.saturating_sub(USUAL_DELAY_US);
        let mut times = self.request.times_ms.iter().copied().map(Timestamp);
        let Some(time) = times.find(|time| time.0 > first_event_ms && time.as_micros() <= latest_us) else {
            return Ok(());
        };

        Err(Error::invalid(format!(
            "the map `{}` has events before {time}, but its first row arrived only at {}",
            self.map_name,
            Timestamp(first_admitted_us.div_euclid(1_000))
        ))
        .hint("to treat each event as known at its event time, use the option `history=true`"))
    }

    /// The latest event time that a feature cannot count: that of a row which has expired, or which is older
    /// than a column or a score that the feature reads. The value of such a column is unknown, and not null.
    fn horizon_of(&self, output: &Output, expired: &Horizons) -> Option<Timestamp> {
        let lacking = output.inputs.iter().filter_map(|column| self.survey.lacking.get(column)).copied();
        let windows = &self.windows[output.windows];
        let unscored = windows
            .plan
            .inputs_of(output.feature.column)
            .filter_map(|input| self.survey.scores.horizon(input));
        lacking.chain(unscored).chain(expired.get(windows.id)).max()
    }

    /// Appends the features at `time` to a batch. `states` has the entity's state for each of the windows, and
    /// `horizons` the [horizon](Self::horizon_of) of each output.
    fn read(
        &self,
        states: &[Vec<u8>],
        time: Timestamp,
        horizons: &[Option<Timestamp>],
        batch: &mut RetrievedBatch,
    ) {
        let mut features = Vec::with_capacity(states.len());
        for (NamedWindows { plan, .. }, state) in self.windows.iter().zip(states) {
            features.push(plan.features(WindowState(state), plan.layout.series(), time, None));
        }

        let mut is_incomplete = false;
        for (Output { windows, feature, .. }, horizon) in self.outputs.iter().zip(horizons) {
            // A window that reaches back to its horizon might count too little.
            let plan = &self.windows[*windows].plan;
            if let Some(horizon) = *horizon
                && plan
                    .incomplete_columns(0..plan.layout.series(), time, horizon)
                    .any(|at| at == feature.column)
            {
                is_incomplete = true;
                tuple::push(&mut batch.values, Scalar::Null);
            } else {
                tuple::push(
                    &mut batch.values,
                    features[*windows].get(feature.column).unwrap_or(Scalar::Null),
                );
            }
        }
        batch.incomplete += u32::from(is_incomplete);
    }
}

/// Finds the `wanted` features of an entity, or all if none is named, and the window states that have them.
fn select_features(
    view: &MapView,
    name: &WindowsName,
    wanted: &[String],
) -> Result<(Vec<NamedWindows>, Vec<Output>)> {
    let all = view.map.shape().named_windows(name)?;
    let mut found: Vec<(usize, &NamedFeature)> = Vec::new();
    for feature in wanted {
        if found.iter().any(|(_, earlier)| earlier.name == *feature) {
            return Err(Error::invalid(format!("the feature `{feature}` is named twice")));
        }
        found.push(NamedWindows::find_feature(&all, name, feature)?);
    }
    if wanted.is_empty() {
        for (index, windows) in all.iter().enumerate() {
            found.extend(windows.features.iter().map(|feature| (index, feature)));
        }
    }

    let mut selected: Vec<NamedWindows> = Vec::new();
    let mut outputs = Vec::new();
    for (index, feature) in found {
        let windows = &all[index];
        // The rows may still lack computed columns that an added feature of a section reads.
        if let Some(coverage) = &windows.coverage
            && !windows.plan.columns_of(0..coverage.ready).any(|column| column == feature.column)
        {
            return Err(Error::invalid(format!("the feature `{}` awaits its backfill", feature.name))
                .hint(format!("wait for it with `embergrid job backfill {}`", name.map)));
        }

        let position = match selected.iter().position(|known| known.id == windows.id) {
            Some(position) => position,
            None => {
                selected.push(windows.clone());
                selected.len() - 1
            }
        };
        let inputs = written_inputs(view, windows, feature.column);
        outputs.push(Output { windows: position, feature: feature.clone(), inputs });
    }
    Ok((selected, outputs))
}

/// The columns that clients write, and from which the events of the feature in `column` are computed.
fn written_inputs(view: &MapView, windows: &NamedWindows, column: usize) -> Vec<usize> {
    let mut inputs = Vec::new();
    for (section, known) in view.enricher.iter().flat_map(|enricher| enricher.windows()) {
        if known.id == windows.id {
            inputs.extend(section.entity_columns());
        }
    }
    // The values of windows over a label arrive only with that label, so an old row does not lack them.
    if windows.on.is_none() {
        inputs.extend(windows.plan.inputs_of(column));
    }

    inputs.retain(|input| !windows.plan.schema.columns()[*input].is_generated());
    inputs
}

/// Selects the events for one pass of a retrieval. The primaries evaluate it on all rows of the map.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RetrievalQuery {
    /// The map.
    pub map: MapId,
    /// The schema for which the retrieval was compiled.
    schema: SchemaId,
    /// The ids of the [window states](Retrieval::windows).
    ids: Vec<MapId>,
    /// The schema version up to which the series of sections are backfilled.
    level: SchemaId,
    /// The [inputs](Output::inputs) of all wanted features.
    inputs: Vec<usize>,
    is_history: bool,
    now: Timestamp,
    filter: StreamFilter,
}

/// The result of a [`RetrievalQuery`] for some rows.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RetrievalPage {
    /// Each is for the stream of its entity under the map's id. The last byte of the packed event is added to
    /// it, and is the index of its window state among those of the query.
    events: Vec<StreamEvent>,
    survey: Survey,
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
        size_of_val(self.filter.0.as_slice())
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
        let RetrievalQuery { map, ids, inputs, is_history, filter, .. } = &self.query;
        let plan = view.rolling.as_ref().ok_or_else(|| no_features(view))?;
        let row = RowRef::trusted(&plan.schema, record.value())?;
        let key = Key::from_packed(record.key())?;
        steps.spend(ROW_STEPS);

        // A row from before the map had `[rolling]` may have no time, and is no event then.
        let Some(time_ms) = row.i64(plan.time) else { return Ok(()) };
        page.survey.add_row(time_ms, plan.admitted_us(row));
        page.survey.scores.add_row(view, record, Timestamp(time_ms));
        for &column in inputs {
            if row.lacks(column) {
                page.survey.add_lack(column, Timestamp(time_ms));
            }
        }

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
/// It is never before the event time. A writer's clock may be ahead of the cluster's, and a pair with the time
/// of such an event would otherwise count the very event that it asks about.
fn known_us(is_history: bool, time_ms: i64, admitted_us: i64) -> i64 {
    let time_us = Timestamp(time_ms).as_micros();
    if is_history { time_us } else { time_us.max(admitted_us) }
}

/// Facts about all rows of a map, whatever their entities.
#[derive(Debug, Serialize, Deserialize)]
struct Survey {
    /// The earliest event time.
    first_event_ms: i64,
    /// The earliest time at which a row has arrived.
    first_admitted_us: i64,
    /// For each column that was added after some rows, the latest event time among those.
    lacking: BTreeMap<usize, Timestamp>,
    scores: ScoreSurvey,
}

impl Default for Survey {
    fn default() -> Self {
        Survey {
            first_event_ms: i64::MAX,
            first_admitted_us: i64::MAX,
            lacking: BTreeMap::new(),
            scores: ScoreSurvey::default(),
        }
    }
}

impl Survey {
    fn add_row(&mut self, time_ms: i64, admitted_us: i64) {
        self.first_event_ms = self.first_event_ms.min(time_ms);
        self.first_admitted_us = self.first_admitted_us.min(admitted_us);
    }

    fn add_lack(&mut self, column: usize, time: Timestamp) {
        let latest = self.lacking.entry(column).or_insert(time);
        *latest = time.max(*latest);
    }

    fn merge(&mut self, other: Survey) {
        self.add_row(other.first_event_ms, other.first_admitted_us);
        self.scores.merge(other.scores);
        for (column, time) in other.lacking {
            self.add_lack(column, time);
        }
    }
}

/// A Bloom filter of streams, with one hash function. It keeps most events that no pair needs off the network.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct StreamFilter(Vec<u64>);

impl StreamFilter {
    /// The filter travels with the request for each page, so it must be much smaller than a page: 128 KiB.
    const MAX_WORDS: usize = 16 << 10;
    const MIN_WORDS: usize = 128;

    fn of(streams: &Streams) -> Self {
        let words = streams.ids().count().clamp(Self::MIN_WORDS, Self::MAX_WORDS);
        let mut filter = StreamFilter(vec![0; words]);
        for id in streams.ids() {
            let (word, bit) = filter.place(id);
            filter.0[word] |= bit;
        }
        filter
    }

    fn may_contain(&self, id: &StreamId) -> bool {
        let (word, bit) = self.place(id);
        self.0.get(word).is_some_and(|bits| bits & bit != 0)
    }

    /// The index of a stream's word, and the mask of its bit.
    fn place(&self, id: &StreamId) -> (usize, u64) {
        let hash = id.stable_hash();
        ((hash / 64 % self.0.len().max(1) as u64) as usize, 1 << (hash % 64))
    }
}
