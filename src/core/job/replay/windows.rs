//! The replay of windows: gives rows the values that they would have been served (protocol rule 67).
//!
//! Each row contributes a read and an event to the stream of each of its window states. A stream is folded
//! with the code of the live path, in the order in which the grid came to know its items. So a row counts no
//! event or label that arrived after it, and a row that was too late gets no values. A recompute folds by
//! event time instead.
//!
//! The events of expired rows are in no stream, so a value whose window reaches back to one of those rows is
//! left missing.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use embergrid_base::{
    mutant::Mutant,
    row::{Builder, RowRef, Schema, Writer, with_known, with_scores},
};
use embergrid_definitions::{
    enrich::Section,
    expr::{Source, StepBudget},
    rolling::{Horizons, Plan, WindowState},
};
use embergrid_types::{Error, Key, KeyRef, MapId, PartitionId, Result, RowVersion, SchemaId, Timestamp};

use super::{
    completion::Gaps,
    events::{StreamEvent, Wanted, event_time, pull, rolling_arrival, section_events},
    streams::{ALL_HASHES, Order, Position, Role, Stream, StreamId, Streams},
};
use crate::{
    job::{Pass, pace::TimeSlice},
    partition::{MapView, ReplayMode, created, entity_of},
    store::Record,
};

/// The replay of the rows of some partitions. It reads the events of all others too, in one pass for each
/// range of entities that fits its memory budget.
#[derive(Debug)]
pub(crate) struct WindowReplay {
    view: Arc<MapView>,
    schema: Arc<Schema>,
    mode: ReplayMode,
    /// Cluster time when the last partition was read.
    now: Timestamp,
    /// A packed row with the values of sections whose keys are null.
    blank: Vec<u8>,
    rows: Vec<ReplayedRow>,
    partitions: Vec<ReplayedPartition>,
    /// The horizons by the rows of all partitions that were read so far.
    horizons: Horizons,
    streams: Streams,
    slice: TimeSlice,
}

/// A partition whose rows are replayed.
#[derive(Debug)]
struct ReplayedPartition {
    id: PartitionId,
    /// The index of its first row.
    start: usize,
    /// The horizon of the map's own entity, whose rows are all in one partition.
    horizon: Option<Timestamp>,
}

/// A row of a partition that is replayed.
#[derive(Debug)]
pub(crate) struct ReplayedRow {
    pub(in crate::job) record: Record,
    /// A packed row with the values so far, or the reason for its refusal. None if the row is only an event
    /// for others.
    pub(in crate::job) values: Option<std::result::Result<Vec<u8>, Box<Error>>>,
}

impl WindowReplay {
    /// A replay that holds about `budget` bytes of events at a time, or those of one entity.
    ///
    /// # Errors
    /// `internal` for a plain map.
    pub(crate) fn new(view: Arc<MapView>, mode: ReplayMode, budget: usize) -> Result<Self> {
        let schema = view.map.schema().ok_or_else(|| Error::internal("cannot replay a plain map"))?.clone();
        let sections = view.enricher.iter().flat_map(|enricher| enricher.active());
        let values: Vec<_> = sections.flat_map(Section::without_key).collect();
        let blank = with_scores(&schema, &Builder::of(&schema, Writer::Grid).finish_partial()?, &values)?;
        let is_by_event_time = mode == ReplayMode::Recompute || Mutant::ReplaysByEventTime.is_on();
        let order = if is_by_event_time { Order::EventTime } else { Order::Knowledge };

        Ok(WindowReplay {
            view,
            schema,
            mode,
            now: Timestamp(0),
            blank,
            rows: Vec::new(),
            partitions: Vec::new(),
            horizons: Horizons::default(),
            streams: Streams::new(ALL_HASHES, budget, order),
            slice: TimeSlice::default(),
        })
    }

    /// A replay for a verification: it computes all windows as a recompute does, but in the order of
    /// knowledge, and only from the streams with these hashes.
    pub(in crate::job) fn of_sample(
        view: Arc<MapView>,
        hashes: RangeInclusive<u64>,
        budget: usize,
    ) -> Result<Self> {
        let streams = Streams::new(hashes, budget, Order::Knowledge);
        Ok(WindowReplay { streams, ..WindowReplay::new(view, ReplayMode::Recompute, budget)? })
    }

    /// Adds all rows of the map in a partition, read by cluster time `now`. Returns about how many bytes
    /// their values will take.
    ///
    /// `barrier` is the version of a barrier that was taken before any partition was read. Rows that were
    /// created after it are only events: they may have counted others that were written to a partition after
    /// it was read.
    pub(crate) fn add_partition(
        &mut self,
        id: PartitionId,
        rows: Vec<Record>,
        barrier: RowVersion,
        now: Timestamp,
    ) -> usize {
        self.now = self.now.max(now);
        self.partitions.push(ReplayedPartition { id, start: self.rows.len(), horizon: None });
        let mut bytes = rows.len() * size_of::<ReplayedRow>();
        self.rows.extend(rows.into_iter().map(|record| {
            let gaps = Gaps::of(&self.view, self.mode, &record).map_err(Box::new).transpose();
            let is_later = |plan: &Plan| created(plan, &record) > barrier.0 as i64;
            let gaps = gaps.filter(|_| !self.view.rolling.as_deref().is_some_and(is_later));
            let values = gaps.map(|gaps| gaps.map(|_| self.blank.clone()));
            bytes += if values.is_some() { self.blank.len() } else { 0 };
            ReplayedRow { record, values }
        }));
        bytes
    }

    /// Computes the values of all rows, with the events of the `others`. Returns the rows of each partition,
    /// in the order in which they were added.
    pub(crate) async fn compute(
        mut self,
        pass: &Pass,
        others: &[PartitionId],
    ) -> Result<Vec<Vec<ReplayedRow>>> {
        loop {
            self.compute_range(pass, others).await?;
            if !self.begin_next_range() {
                return Ok(self.into_partitions());
            }
        }
    }

    /// Computes the values that rows read from as many streams as fit the memory budget. Returns those
    /// streams, sorted.
    pub(in crate::job) async fn compute_range(
        &mut self,
        pass: &Pass,
        others: &[PartitionId],
    ) -> Result<BTreeMap<StreamId, Stream>> {
        for partition in &mut self.partitions {
            let horizons = pass.horizons(partition.id).await?;
            partition.horizon = horizons.get(pass.job.map);
            self.horizons.merge(&horizons);
        }

        self.sweep(Self::add_reads).await;
        if self.streams.has(|id| id == pass.job.map) {
            self.sweep(Self::add_rolling_event).await;
        }
        if self.streams.has(|id| id != pass.job.map) {
            self.sweep(Self::add_events).await;
            let wanted = Wanted::Ready(self.view.map.enrichment.ready);
            for partition in others {
                pull(pass, *partition, &wanted, self.now, &mut self.streams).await?;
                self.horizons.merge(&pass.horizons(*partition).await?);
            }
        }
        Ok(self.fold().await)
    }

    /// Goes on to the streams that the last range has left out. Returns whether there may be any.
    pub(in crate::job) fn begin_next_range(&mut self) -> bool {
        self.streams.begin_next_pass()
    }

    /// The row of a [read](Role::Read).
    pub(in crate::job) fn row(&self, index: u32) -> &ReplayedRow {
        &self.rows[index as usize]
    }

    pub(in crate::job) fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    /// Whether rows have expired that had events for a map or a section.
    pub(in crate::job) fn has_horizon(&self, id: MapId) -> bool {
        self.horizons.get(id).is_some()
    }

    /// The rows of each partition, in the order in which they were added.
    pub(in crate::job) fn into_partitions(mut self) -> Vec<Vec<ReplayedRow>> {
        let mut results: Vec<_> =
            self.partitions.iter().rev().map(|partition| self.rows.split_off(partition.start)).collect();
        results.reverse();
        results
    }

    /// Visits all rows, and refuses those on which that fails.
    async fn sweep(&mut self, visit: fn(&mut Self, usize, &StepBudget) -> Result<()>) {
        for index in 0..self.rows.len() {
            let steps = StepBudget::for_row();
            if let Err(error) = visit(self, index, &steps) {
                self.rows[index].refuse(error);
            }
            self.slice.spend(steps.spent()).await;
        }
    }

    fn add_reads(&mut self, index: usize, steps: &StepBudget) -> Result<()> {
        let ReplayedRow { record, values: Some(Ok(_)) } = &self.rows[index] else { return Ok(()) };
        let Some((plan, gaps)) = self.view.rolling.as_ref().zip(Gaps::of(&self.view, self.mode, record)?)
        else {
            return Ok(());
        };
        let key = Key::from_packed(record.key())?;
        let time = event_time(plan, gaps.row, self.now)?;
        let source = Source::row(gaps.row, key.payload(), steps);
        let index = u32::try_from(index).map_err(|_| Error::internal("too many rows in one replay"))?;
        for (section, windows, _) in gaps.windows() {
            if let Some(entity) = section.key(&source)? {
                let position = Position { time, arrival: plan.admitted_us(gaps.row) };
                self.streams.add_read(&StreamId(windows.id, entity), position, record.key(), index);
            }
        }
        if gaps.rolling().next().is_some() {
            let position = Position { time, arrival: rolling_arrival(plan, record)? };
            self.streams.add_read(
                &StreamId(self.view.map.id, entity_of(&key)?),
                position,
                record.key(),
                index,
            );
        }
        Ok(())
    }

    /// Events come from the same copy of a row as its reads, so a row never counts itself, even if its time
    /// is being corrected.
    fn add_events(&mut self, index: usize, steps: &StepBudget) -> Result<()> {
        let view = &*self.view;
        let record = &self.rows[index].record;
        let key = Key::from_packed(record.key())?;
        let row = RowRef::trusted(&self.schema, record.value())?;
        // The write or the seed has counted the failures of `where`.
        let ready = SchemaId(0)..view.map.enrichment.ready;
        for event in section_events(view, (&key, row), steps, ready, self.now, &mut drop)? {
            self.streams.add_event(&StreamEvent::of_section(view, (&key, row), event)?);
        }
        Ok(())
    }

    fn add_rolling_event(&mut self, index: usize, steps: &StepBudget) -> Result<()> {
        let (Some(plan), record) = (&self.view.rolling, &self.rows[index].record) else { return Ok(()) };
        let key = Key::from_packed(record.key())?;
        let row = RowRef::trusted(&self.schema, record.value())?;
        let time = event_time(plan, row, self.now)?;
        let packed = plan.event(&Source::row(row, key.payload(), steps), time, false, &mut drop)?;
        self.streams.add_event(&StreamEvent::of_rolling(
            self.view.map.id,
            key,
            rolling_arrival(plan, record)?,
            packed,
        )?);
        Ok(())
    }

    async fn fold(&mut self) -> BTreeMap<StreamId, Stream> {
        let mut streams = self.streams.drain();
        for (&StreamId(id, _), stream) in &mut streams {
            let Some((_, plan)) = self.view.plans().find(|(of, _)| *of == id) else { continue };
            let series = if id == self.view.map.id {
                usize::MAX
            } else {
                plan.series_upto(self.view.map.enrichment.ready)
            };
            let mut window_state = Vec::new();
            stream.sort();
            for (role, at, _, event) in stream.items() {
                if let Role::Read(index) = role {
                    let horizon = self.horizon(id, index as usize);
                    let row = &mut self.rows[index as usize];
                    if let Err(error) = row.read(plan, series, WindowState(&window_state), at, horizon) {
                        row.refuse(error);
                    }
                } else {
                    window_state = WindowState(&window_state).fold(&plan.layout, event);
                }
                self.slice.spend(window_state.len() as u64).await;
            }
        }
        streams
    }

    /// The horizon of a map or a section for the row with this index.
    fn horizon(&self, id: MapId, row: usize) -> Option<Timestamp> {
        if Mutant::ReplayIgnoresHorizon.is_on() {
            return None;
        }
        if id != self.view.map.id {
            return self.horizons.get(id);
        }
        let begun = self.partitions.partition_point(|partition| partition.start <= row);
        self.partitions[..begun].last()?.horizon
    }
}

impl ReplayedRow {
    /// Takes the features of a window state, as a live write would. Those whose windows reach back to
    /// `horizon` are missing.
    fn read(
        &mut self,
        plan: &Plan,
        series: usize,
        window_state: WindowState<'_>,
        at: Timestamp,
        horizon: Option<Timestamp>,
    ) -> Result<()> {
        let Some(Ok(values)) = &mut self.values else { return Ok(()) };
        let steps = StepBudget::for_row();
        let mut source = None;
        if plan.needs_row() {
            let row = RowRef::trusted(&plan.schema, self.record.value())?;
            source = Some(Source::row(row, KeyRef::from_packed(self.record.key())?, &steps));
        }

        let mut features = plan.features(window_state, series, at, source.as_ref());
        if let Some(horizon) = horizon {
            features.remove(plan.incomplete_columns(0..plan.layout.series(), at, horizon));
        }
        *values = with_known(&plan.schema, values, plan.columns(), &features.values())?;
        Ok(())
    }

    pub(super) fn refuse(&mut self, error: Error) {
        if matches!(self.values, Some(Ok(_))) {
            self.values = Some(Err(Box::new(error)));
        }
    }
}
