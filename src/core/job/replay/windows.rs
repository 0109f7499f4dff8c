//! The replay of windows: computes the rolling features that stored rows would have been served (protocol
//! rule 67).
//!
//! A live write reads its features from *window states*, the summaries of each entity's events, and then adds
//! its own event to them. A row has one for the map's own entity, and one for each *section*, the windows of
//! another entity. The replay repeats this from scratch. Each row contributes a read and an event to the
//! *stream* of each of its window states, and a stream is folded with the code of the live path.
//!
//! The items are folded in the order in which the grid came to know them. So a row counts no event or label
//! that arrived after it, and a row that was too late gets no values. A *recompute*, which replaces the
//! values that rows were served, folds by event time instead.
//!
//! A row also reads the streams of the windows that it [looks up](super::lookups) in other maps, but has no
//! event there.
//!
//! The events of expired rows are in no stream. The *horizon* is the latest event time among those rows. A
//! value whose window reaches back to it might be too low, and is left missing.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use embergrid_base::{
    mutant::Mutant,
    row::{Builder, Editor, RowRef, Schema, Writer, enrichment::ContextStatus, with_known, with_scores},
};
use embergrid_definitions::{
    enrich::{Coverage, Section},
    expr::{RowInput, StepBudget},
    rolling::{Horizons, Plan, WindowState},
};
use embergrid_types::{Error, Key, KeyRef, MapId, PartitionId, Result, RowVersion, SchemaId, Timestamp};

use super::{
    archived::{ArchivedReaders, CarriedRow},
    completion::Gaps,
    events::{StreamEvent, Wanted, event_time, pull_partitions, rolling_arrival, section_events},
    lookups::{lookups_reading, pull_looked_up},
    streams::{Order, Position, Role, SortedStreams, Stream, StreamId, Streams, USUAL_DELAY_MS},
};
use crate::{
    job::{Pass, Sources, pace::TimeSlice},
    partition::{MapView, ReplayMode, created, entity_of},
    store::Record,
};

/// The replay of the rows of some partitions. It needs the events of all other partitions too.
#[derive(Debug)]
pub(crate) struct WindowReplay {
    pub(super) view: Arc<MapView>,
    pub(super) schema: Arc<Schema>,
    mode: ReplayMode,
    /// Cluster time when the last rows were read.
    pub(super) now: Timestamp,
    /// The packed row from which the values of every row start. It has the values that a section gives a row
    /// whose key for it is null. They stay if the row reads nothing there.
    pub(super) blank: Vec<u8>,
    /// The rows of all added partitions, one partition after the other.
    pub(super) rows: Vec<ReplayedRow>,
    partitions: Vec<ReplayedPartition>,
    /// The latest version of each of those partitions at a moment before any was read.
    pub(super) barriers: BTreeMap<PartitionId, RowVersion>,
    /// The kinds of events that the rows need.
    pub(super) kinds: EventKinds,
    /// `None` unless the rows in the map's archive read the windows too.
    pub(in crate::job) archived_readers: Option<ArchivedReaders>,
    /// The horizons of the map, its sections and the windows that it looks up, merged over all partitions
    /// that were read so far.
    pub(super) horizons: Horizons,
    /// The windows of other maps that the rows read, by their ids.
    looked_up: BTreeMap<MapId, Coverage>,
    slice: TimeSlice,
}

/// A partition whose rows are replayed.
#[derive(Debug)]
struct ReplayedPartition {
    id: PartitionId,
    /// The index of its first row in [`WindowReplay::rows`].
    start: usize,
    /// The horizon of the map's own entity, whose rows are all in one partition. An archive has its own.
    horizon: Option<Timestamp>,
}

/// Selects events by their window states.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EventKinds {
    /// Those for the map's own entity.
    pub(super) rolling: bool,
    pub(super) sections: bool,
}

/// The place at which a row reads a stream.
pub(super) struct ReadPlace {
    pub(super) stream: StreamId,
    position: Position,
    /// Whether the stream is one of another map.
    pub(super) is_outside: bool,
}

impl ReadPlace {
    /// Adds the read of the row with this index.
    pub(super) fn add_to(&self, streams: &mut Streams, record: &Record, index: u32, carried: &[u8]) {
        if self.is_outside {
            streams.add_outside_read(&self.stream, self.position, index, carried);
        } else {
            streams.add_read(&self.stream, self.position, record.key(), index, carried);
        }
    }
}

/// A stream that is being folded into a window state.
pub(in crate::job) struct Fold {
    id: StreamId,
    stream: Stream,
    /// The index of its next item.
    next: usize,
    /// `None` if no row takes values from the stream.
    plan: Option<Arc<Plan>>,
    /// The number of leading *series*, the parts of a window state for one aggregated value, that have all
    /// events.
    ready_series: usize,
    window_state: Vec<u8>,
    /// For a stream of another map, the [rows that reads do not see](Stream::unseen_rows).
    unseen: HashMap<u32, Timestamp>,
}

/// An item of a stream that has been folded.
pub(in crate::job) enum Step {
    /// An event with this time.
    Event(Timestamp),
    Read(Read),
}

/// A read at which a row has taken its values.
pub(in crate::job) struct Read {
    /// The index of the row.
    pub(in crate::job) index: u32,
    pub(in crate::job) time: Timestamp,
    /// The row, if it is an archived one.
    pub(in crate::job) archived: Option<CarriedRow>,
}

/// A row of a partition that is replayed.
#[derive(Debug)]
pub(crate) struct ReplayedRow {
    pub(in crate::job) record: Record,
    /// A packed row with the values that are computed so far, or the error for which the row is rejected.
    /// `None` if the row takes no values, and only contributes events for others.
    pub(in crate::job) values: Option<std::result::Result<Vec<u8>, Box<Error>>>,
}

impl WindowReplay {
    /// Creates a replay without rows.
    ///
    /// # Errors
    /// `internal` for a plain map.
    pub(crate) fn new(view: Arc<MapView>, mode: ReplayMode) -> Result<Self> {
        let schema = view.map.schema().ok_or_else(|| Error::internal("cannot replay a plain map"))?.clone();
        let sections = view.enricher.iter().flat_map(|enricher| enricher.active());
        let values: Vec<_> = sections.flat_map(Section::without_key).collect();
        let blank = with_scores(&schema, &Builder::of(&schema, Writer::Grid).finish_partial()?, &values)?;

        Ok(WindowReplay {
            view,
            schema,
            mode,
            now: Timestamp(0),
            blank,
            rows: Vec::new(),
            partitions: Vec::new(),
            barriers: BTreeMap::new(),
            kinds: EventKinds::default(),
            archived_readers: None,
            horizons: Horizons::default(),
            looked_up: BTreeMap::new(),
            slice: TimeSlice::default(),
        })
    }

    /// Whether it computes all windows, and not only those that the rows lack.
    pub(super) fn recomputes(&self) -> bool {
        self.mode == ReplayMode::Recompute
    }

    /// The order in which it folds the events.
    pub(super) fn order(&self) -> Order {
        let is_by_event_time = self.recomputes() || Mutant::ReplaysByEventTime.is_on();
        if is_by_event_time { Order::EventTime } else { Order::Knowledge }
    }

    /// Adds all rows of the map in a partition, which were read by cluster time `now`. Returns about how many
    /// bytes their values will take.
    ///
    /// `barrier` is the partition's latest version at a moment before any partition was read.
    pub(crate) fn add_partition(
        &mut self,
        id: PartitionId,
        rows: Vec<Record>,
        barrier: RowVersion,
        now: Timestamp,
    ) -> usize {
        self.now = self.now.max(now);
        self.barriers.insert(id, barrier);
        self.partitions.push(ReplayedPartition { id, start: self.rows.len(), horizon: None });

        let mut bytes = rows.len() * size_of::<ReplayedRow>();
        self.rows.reserve(rows.len());
        for record in rows {
            let values = self.initial_values(&record, barrier);
            if values.is_some() {
                bytes += self.blank.len();
            }
            self.rows.push(ReplayedRow { record, values });
        }
        bytes
    }

    /// The [values](ReplayedRow::values) with which a row enters the replay.
    fn initial_values(
        &self,
        record: &Record,
        barrier: RowVersion,
    ) -> Option<std::result::Result<Vec<u8>, Box<Error>>> {
        // A row without gaps, the values that it lacks or that a recompute replaces, takes no values.
        let gaps = Gaps::of(&self.view, self.mode, record).transpose()?;

        if self.is_created_after(record, barrier) {
            return None;
        }

        match gaps {
            Ok(_) => Some(Ok(self.blank.clone())),
            Err(error) => Some(Err(Box::new(error))),
        }
    }

    /// Whether a row was created after the barrier of its partition. It then takes no values: it may have
    /// counted events that were written to another partition after that was read, and that the replay lacks.
    pub(super) fn is_created_after(&self, record: &Record, barrier: RowVersion) -> bool {
        self.view.rolling.as_ref().is_some_and(|plan| created(plan, record) > barrier.0 as i64)
    }

    /// Computes the values of all rows. `others` are the partitions that were not added, whose events count
    /// too. Returns the rows of each added partition, in the order in which they were added.
    pub(crate) async fn compute(
        mut self,
        pass: &Pass,
        others: &[PartitionId],
    ) -> Result<Vec<Vec<ReplayedRow>>> {
        let streams = Streams::new(pass.host.scratch(), pass.budget, self.order());
        let mut streams = self.collect(&pass.sources(), others, streams).await?;
        while let Some((id, stream)) = streams.next().await? {
            let mut fold = self.begin_fold(id, stream);
            while self.step(&mut fold).await?.is_some() {}
        }
        Ok(self.into_partitions())
    }

    /// Adds the reads of the rows to `streams`, and then the events that they see.
    pub(in crate::job) async fn collect(
        &mut self,
        sources: &Sources,
        others: &[PartitionId],
        mut streams: Streams,
    ) -> Result<SortedStreams> {
        let map = self.view.map.id;

        // The reads come first, because only the streams with a read keep events.
        self.sweep(&mut streams, Self::add_reads).await?;
        self.kinds.rolling |= streams.first_read(|id| id == map).is_some();
        self.kinds.sections |= streams.first_read(|id| id != map && id.owner() == map).is_some();
        if self.kinds.rolling || self.kinds.sections {
            let add_events = |replay: &Self, streams: &mut Streams, index: usize, steps: &StepBudget| {
                replay.add_events(streams, &replay.rows[index].record, steps)
            };
            self.sweep(&mut streams, add_events).await?;
        }

        if self.view.map.archive.is_some() {
            self.scan_archive(sources, &mut streams).await?;
        } else {
            self.pull_others(sources, others, &mut streams).await?;
        }
        self.end_collection(sources, streams).await
    }

    /// For a map without an archive, adds the events of the `others`, and fetches the horizons.
    async fn pull_others(
        &mut self,
        sources: &Sources,
        others: &[PartitionId],
        streams: &mut Streams,
    ) -> Result<()> {
        let map = self.view.map.id;
        for partition in &mut self.partitions {
            let horizons = sources.horizons(map, partition.id).await?;
            partition.horizon = horizons.get(map);
            self.horizons.merge(&horizons);
        }

        // The events of the map's own entity are in the partitions of the rows that read them. Those of
        // sections may be in any partition.
        if self.kinds.sections {
            let wanted = Wanted::Ready(self.view.map.enrichment.ready);
            let pulled = pull_partitions(sources, map, &wanted, others, streams).await?;
            self.horizons.merge(&pulled.horizons);
        }
        Ok(())
    }

    /// Adds the events of other maps that the rows look up, and ends the collection.
    pub(super) async fn end_collection(
        &mut self,
        sources: &Sources,
        mut streams: Streams,
    ) -> Result<SortedStreams> {
        self.looked_up = pull_looked_up(sources, &self.view, &mut streams, &mut self.horizons).await?;
        streams.finish().await
    }

    /// The row of a [read](Role::Read).
    pub(in crate::job) fn row(&self, index: u32) -> &ReplayedRow {
        &self.rows[index as usize]
    }

    pub(in crate::job) fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    /// Whether rows have expired that had events for a map or a section, which may be a looked-up one.
    pub(in crate::job) fn has_horizon(&self, id: MapId) -> bool {
        self.horizons.get(id).is_some()
    }

    /// The rows of each partition, in the order in which they were added.
    pub(in crate::job) fn into_partitions(mut self) -> Vec<Vec<ReplayedRow>> {
        // Split from the back, so that each row is moved only once.
        let mut results: Vec<_> =
            self.partitions.iter().rev().map(|partition| self.rows.split_off(partition.start)).collect();
        results.reverse();
        results
    }

    /// Calls `visit` with the index of every row, and rejects the rows on which it fails.
    async fn sweep(
        &mut self,
        streams: &mut Streams,
        visit: fn(&Self, &mut Streams, usize, &StepBudget) -> Result<()>,
    ) -> Result<()> {
        for index in 0..self.rows.len() {
            let steps = StepBudget::for_row();
            if let Err(error) = visit(self, streams, index, &steps) {
                self.rows[index].reject(error);
            }
            self.slice.spend(steps.spent()).await;
            streams.make_room().await?;
        }
        Ok(())
    }

    /// Adds the reads of the row with this index.
    fn add_reads(&self, streams: &mut Streams, index: usize, steps: &StepBudget) -> Result<()> {
        let ReplayedRow { record, values: Some(Ok(_)) } = &self.rows[index] else { return Ok(()) };
        let index = u32::try_from(index).map_err(|_| Error::internal("too many rows in one replay"))?;
        for read in self.reads_of(record, steps)? {
            read.add_to(streams, record, index, &[]);
        }
        Ok(())
    }

    /// The reads of a row: one in the stream of each window state from which it takes values.
    pub(super) fn reads_of(&self, record: &Record, steps: &StepBudget) -> Result<Vec<ReadPlace>> {
        let mut reads: Vec<ReadPlace> = Vec::new();
        let Some(gaps) = Gaps::of(&self.view, self.mode, record)? else { return Ok(reads) };
        let Some(plan) = &self.view.rolling else { return Ok(reads) };

        let key = Key::from_packed(record.key())?;
        let time = event_time(plan, gaps.row, self.now)?;
        let row_input = RowInput::row(gaps.row, key.payload(), steps);
        let position = Position { time, arrival: plan.admitted_us(gaps.row) };

        for (section, windows, _) in gaps.windows() {
            if let Some(entity) = section.key(&row_input)? {
                reads.push(ReadPlace { stream: StreamId(windows.id, entity), position, is_outside: false });
            }
        }

        // One read of a stream serves all lookups that have its entity as their key.
        for (section, lookup) in gaps.windows_lookups() {
            let Some(entity) = section.key(&row_input)? else { continue };
            let stream = StreamId(lookup.windows.id, entity);
            if !reads.iter().any(|read| read.is_outside && read.stream == stream) {
                reads.push(ReadPlace { stream, position, is_outside: true });
            }
        }

        if gaps.rolling().next().is_some() {
            let position = Position { time, arrival: rolling_arrival(plan, record)? };
            let stream = StreamId(self.view.map.id, entity_of(&key)?);
            reads.push(ReadPlace { stream, position, is_outside: false });
        }
        Ok(reads)
    }

    /// Adds the events of a row that are of the needed kinds. If those of one kind fail, it still adds the
    /// others.
    ///
    /// They come from the same copy of the row as its reads. So a row never counts itself, even if its time
    /// is being corrected.
    pub(super) fn add_events(
        &self,
        streams: &mut Streams,
        record: &Record,
        steps: &StepBudget,
    ) -> Result<()> {
        // Each kind has the budget of a row to itself.
        let rolling_steps = StepBudget::for_row();
        let rolling =
            if self.kinds.rolling { self.add_rolling_event(streams, record, &rolling_steps) } else { Ok(()) };
        if self.kinds.sections {
            self.add_section_events(streams, record, steps)?;
        }
        steps.spend(rolling_steps.spent());
        rolling
    }

    /// Adds the events of a row for the map's sections.
    pub(super) fn add_section_events(
        &self,
        streams: &mut Streams,
        record: &Record,
        steps: &StepBudget,
    ) -> Result<()> {
        let view = &*self.view;
        let key = Key::from_packed(record.key())?;
        let row = RowRef::trusted(&self.schema, record.value())?;

        // Failures of `where` are ignored here: they were counted when the row first sent its events.
        let ready = SchemaId(0)..view.map.enrichment.ready;
        for event in section_events(view, (&key, row), steps, ready, self.now, &mut drop)? {
            self.add_event(streams, &StreamEvent::of_section(view, (&key, row), event)?);
        }
        Ok(())
    }

    /// Adds the event of a row for the map's own entity.
    fn add_rolling_event(&self, streams: &mut Streams, record: &Record, steps: &StepBudget) -> Result<()> {
        let Some(plan) = &self.view.rolling else { return Ok(()) };
        let key = Key::from_packed(record.key())?;
        let row = RowRef::trusted(&self.schema, record.value())?;

        let time = event_time(plan, row, self.now)?;
        let is_outlier = false;
        let packed = self.view.event_of(record, steps, time, is_outlier, &mut drop)?;
        let arrival = rolling_arrival(plan, record)?;
        self.add_event(streams, &StreamEvent::of_rolling(self.view.map.id, key, arrival, packed)?);
        Ok(())
    }

    fn add_event(&self, streams: &mut Streams, event: &StreamEvent) {
        // The read of an archived row may come after the events that it sees.
        if self.archived_readers.is_some() { streams.keep_event(event) } else { streams.add_event(event) }
    }

    /// Begins to fold a stream into a window state that starts out empty.
    pub(in crate::job) fn begin_fold(&self, id: StreamId, mut stream: Stream) -> Fold {
        let view = &*self.view;
        let looked_up = view.windows_lookups().map(|(_, lookup)| (lookup.windows.id, &lookup.windows.plan));
        let mut plan = None;
        if stream.has_reads() {
            stream.sort();
            plan = view.plans().chain(looked_up).find(|(of, _)| *of == id.0).map(|(_, plan)| plan.clone());
        }

        // The events for the map's own entity have all its series, and those for a section only the ones that
        // are ready to be served.
        let ready_series = match &plan {
            Some(plan) if id.0 != view.map.id => plan.series_upto(view.map.enrichment.ready),
            _ => usize::MAX,
        };

        let is_looked_up = self.looked_up.contains_key(&id.0);
        let unseen = if is_looked_up { stream.unseen_rows(USUAL_DELAY_MS) } else { HashMap::new() };
        Fold { id, stream, next: 0, plan, ready_series, window_state: Vec::new(), unseen }
    }

    /// Folds the next item of a stream. At a read, the row takes its features from the window state so far.
    /// Returns `None` after the last item.
    pub(in crate::job) async fn step(&mut self, fold: &mut Fold) -> Result<Option<Step>> {
        let Some(plan) = &fold.plan else { return Ok(None) };
        let Some((role, time, _, event)) = fold.stream.item(fold.next) else { return Ok(None) };
        fold.next += 1;
        self.slice.spend(fold.window_state.len() as u64).await;

        let Role::Read(index) = role else {
            fold.window_state = WindowState(&fold.window_state).fold(&plan.layout, event);
            return Ok(Some(Step::Event(time)));
        };

        let horizon = self.horizon(fold.id.0, index as usize);
        let mut archived = self.carried_row(event.0)?;
        let row = match &mut archived {
            Some(archived) => &mut archived.row,
            None => &mut self.rows[index as usize],
        };
        let read = match self.looked_up.get(&fold.id.0) {
            Some(coverage) => {
                let unseen = fold.unseen.get(&index).copied();
                row.look_up(&self.view, &fold.id, &fold.window_state, time, coverage, unseen)
            }
            None => row.read(plan, fold.ready_series, WindowState(&fold.window_state), time, horizon),
        };
        if let Err(error) = read {
            row.reject(error);
        }
        Ok(Some(Step::Read(Read { index, time, archived })))
    }

    /// The horizon that applies when the row with this index reads a window state of the map or section `id`.
    fn horizon(&self, id: MapId, row: usize) -> Option<Timestamp> {
        if Mutant::ReplayIgnoresHorizon.is_on() {
            return None;
        }
        if id != self.view.map.id || self.view.map.archive.is_some() {
            return self.horizons.get(id);
        }

        // For the map's own entity, only the row's partition counts: the last one that starts at or before
        // the row.
        let started = self.partitions.partition_point(|partition| partition.start <= row);
        self.partitions[..started].last()?.horizon
    }
}

impl ReplayedRow {
    /// Takes the features of the first `ready_series` series from a window state, as a live write with the
    /// event time `time` would. Those whose windows reach back to `horizon` are left missing.
    fn read(
        &mut self,
        plan: &Plan,
        ready_series: usize,
        window_state: WindowState<'_>,
        time: Timestamp,
        horizon: Option<Timestamp>,
    ) -> Result<()> {
        let Some(Ok(values)) = &mut self.values else { return Ok(()) };

        // The feature `unseen` compares the row's own value with those in the window state.
        let steps = StepBudget::for_row();
        let mut row_input = None;
        if plan.needs_row() {
            let row = RowRef::trusted(&plan.schema, self.record.value())?;
            row_input = Some(RowInput::row(row, KeyRef::from_packed(self.record.key())?, &steps));
        }

        let mut features = plan.features(window_state, ready_series, time, row_input.as_ref());
        if let Some(horizon) = horizon {
            features.remove(plan.incomplete_columns(0..plan.layout.series(), time, horizon));
        }
        *values = with_known(&plan.schema, values, plan.columns(), &features.values())?;
        Ok(())
    }

    /// Takes the values of the lookups that read a stream of another map, from its packed window state so
    /// far.
    ///
    /// `unseen` is the latest event time among the earlier rows there that [arrived after this
    /// one](Stream::unseen_rows).
    fn look_up(
        &mut self,
        view: &MapView,
        stream: &StreamId,
        window_state: &[u8],
        time: Timestamp,
        coverage: &Coverage,
        unseen: Option<Timestamp>,
    ) -> Result<()> {
        let Some(Ok(values)) = &mut self.values else { return Ok(()) };
        let Some(plan) = &view.rolling else { return Ok(()) };
        let row = RowRef::trusted(&plan.schema, self.record.value())?;

        // A row of history is pending until its first backfill. After that, only its admission time shows
        // what it is: unless the row has stated one, that equals its event time.
        let status = view.enricher.as_ref().and_then(|enricher| enricher.status(row));
        let is_history = status == Some(ContextStatus::Pending) || plan.admitted_us(row) == time.as_micros();

        // If last year's logins were written as live ones, last year's payments knew none of them. A count
        // without them would be taken for the truth, so it is missing, as if those logins had expired. A live
        // row keeps the count that it would have been served.
        let horizon = if is_history { unseen } else { None };

        let mut editor = Editor::new(&plan.schema, values)?;
        for lookup in lookups_reading(view, stream, &self.record)? {
            let mut coverage = Cow::Borrowed(coverage);
            if let Some(horizon) = horizon {
                let other = &lookup.windows.plan;
                let complete_from = other.complete_from(0..other.layout.series(), horizon);
                coverage.to_mut().complete_from.extend(complete_from);
            }
            lookup.read(Some(window_state), time, &coverage, &mut editor)?;
        }
        *values = editor.finish()?;
        Ok(())
    }

    /// Replaces the row's values by an error. A row keeps its first error, and one that takes no values
    /// cannot be rejected.
    pub(super) fn reject(&mut self, error: Error) {
        if matches!(self.values, Some(Ok(_))) {
            self.values = Some(Err(Box::new(error)));
        }
    }
}
