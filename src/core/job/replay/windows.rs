//! The replay of windows: gives rows the values that one live writer would have read, had it written all rows in time order.

use std::sync::Arc;

use embergrid_base::{
    row::{Builder, RowRef, Schema, Writer, with_known, with_scores},
    types::{Error, Key, KeyRef, PartitionId, Result, RowVersion, SchemaId, Timestamp},
};

use super::{
    completion::Gaps,
    events::{StreamEvent, Wanted, event_time, pull, section_events},
    streams::{Role, StreamId, Streams},
};
use crate::{
    enrich::Section,
    expr::{Source, StepBudget},
    job::{Pass, pace::TimeSlice},
    partition::{MapView, ReplayMode, created, entity_of},
    rolling::{Plan, WindowState},
    store::Record,
};

/// The replay of the rows of some partitions. It reads the events of all others too, in one pass for each range of entities that
/// fits its memory budget.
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
    /// The index of the first row of each partition.
    starts: Vec<usize>,
    streams: Streams,
    slice: TimeSlice,
}

/// A row of a partition that is replayed.
#[derive(Debug)]
pub(crate) struct ReplayedRow {
    pub(super) record: Record,
    /// A packed row with the values so far, or the reason for its refusal. None if the row is only an event for others.
    pub(super) values: Option<std::result::Result<Vec<u8>, Box<Error>>>,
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
        let (rows, starts, streams) = (Vec::new(), Vec::new(), Streams::new(0, budget));
        let (now, slice) = (Timestamp(0), TimeSlice::default());
        Ok(WindowReplay { view, schema, mode, now, blank, rows, starts, streams, slice })
    }

    /// Adds all rows of the map in a partition, read by cluster time `now`. Returns about how many bytes
    /// their values will take.
    ///
    /// `barrier` is the version of a barrier that was taken before any partition was read. Rows that were created after it are
    /// only events: they may have counted others that were written to a partition after it was read.
    pub(crate) fn add_partition(&mut self, rows: Vec<Record>, barrier: RowVersion, now: Timestamp) -> usize {
        self.now = self.now.max(now);
        self.starts.push(self.rows.len());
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

    /// Computes the values of all rows, with the events of the `others`. Returns the rows of each partition, in the order in which
    /// they were added.
    pub(crate) async fn compute(
        mut self,
        pass: &Pass,
        others: &[PartitionId],
    ) -> Result<Vec<Vec<ReplayedRow>>> {
        loop {
            self.sweep(Self::add_reads).await;
            if self.streams.has(|id| id == pass.job.map) {
                self.sweep(Self::add_rolling_event).await;
            }
            if self.streams.has(|id| id != pass.job.map) {
                self.sweep(Self::add_events).await;
                let wanted = Wanted::Ready(self.view.map.enrichment.ready);
                for partition in others {
                    pull(pass, *partition, &wanted, self.now, &mut self.streams).await?;
                }
            }
            self.fold().await;
            if !self.streams.begin_next_pass() {
                break;
            }
        }
        let mut results: Vec<_> = self.starts.iter().rev().map(|start| self.rows.split_off(*start)).collect();
        results.reverse();
        Ok(results)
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
        let (key, time) = (Key::from_packed(record.key())?, event_time(plan, gaps.row, self.now)?);
        let source = Source::row(gaps.row, key.payload(), steps);
        let index = u32::try_from(index).map_err(|_| Error::internal("too many rows in one replay"))?;
        for (section, windows, _) in gaps.windows() {
            if let Some(entity) = section.key(&source)? {
                self.streams.add_read(&StreamId(windows.id, entity), time, record.key(), index);
            }
        }
        if gaps.rolling().next().is_some() {
            self.streams.add_read(&StreamId(self.view.map.id, entity_of(&key)?), time, record.key(), index);
        }
        Ok(())
    }

    /// Events come from the same copy of a row as its reads, so a row never counts itself, even if its time is being corrected.
    fn add_events(&mut self, index: usize, steps: &StepBudget) -> Result<()> {
        let (view, record) = (&*self.view, &self.rows[index].record);
        let (key, row) = (Key::from_packed(record.key())?, RowRef::trusted(&self.schema, record.value())?);
        // The write or the seed has counted the failures of `where`.
        let ready = SchemaId(0)..view.map.enrichment.ready;
        for event in section_events(view, (&key, row), steps, ready, self.now, &mut drop)? {
            self.streams.add_event(&StreamEvent::of_section(view, &key, event));
        }
        Ok(())
    }

    fn add_rolling_event(&mut self, index: usize, steps: &StepBudget) -> Result<()> {
        let (Some(plan), record) = (&self.view.rolling, &self.rows[index].record) else { return Ok(()) };
        let (key, row) = (Key::from_packed(record.key())?, RowRef::trusted(&self.schema, record.value())?);
        let time = event_time(plan, row, self.now)?;
        let packed = plan.event(&Source::row(row, key.payload(), steps), time, false, &mut drop)?;
        self.streams.add_event(&StreamEvent::of_rolling(self.view.map.id, key, packed)?);
        Ok(())
    }

    async fn fold(&mut self) {
        for (StreamId(id, _), mut stream) in self.streams.drain() {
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
                    let row = &mut self.rows[index as usize];
                    if let Err(error) = row.read(plan, series, WindowState(&window_state), at) {
                        row.refuse(error);
                    }
                } else {
                    window_state = WindowState(&window_state).fold(&plan.layout, event);
                }
                self.slice.spend(window_state.len() as u64).await;
            }
        }
    }
}

impl ReplayedRow {
    /// Takes the features of a window state. In time order no read is late.
    fn read(
        &mut self,
        plan: &Plan,
        series: usize,
        window_state: WindowState<'_>,
        at: Timestamp,
    ) -> Result<()> {
        let Some(Ok(values)) = &mut self.values else { return Ok(()) };
        let (steps, mut source) = (StepBudget::for_row(), None);
        if plan.needs_row() {
            let row = RowRef::trusted(&plan.schema, self.record.value())?;
            source = Some(Source::row(row, KeyRef::from_packed(self.record.key())?, &steps));
        }
        *values = with_known(
            &plan.schema,
            values,
            plan.columns(),
            &plan.features(window_state, series, at, source.as_ref()).values(),
        )?;
        Ok(())
    }

    pub(super) fn refuse(&mut self, error: Error) {
        if matches!(self.values, Some(Ok(_))) {
            self.values = Some(Err(Box::new(error)));
        }
    }
}
