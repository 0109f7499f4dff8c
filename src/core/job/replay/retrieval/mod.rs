//! Point-in-time retrieval: the features that entities had at given times (protocol rule 67).
//!
//! A retrieval is a replay whose reads come from a client, and count as no events. Each *pair* of an entity
//! and a time is a read in the entity's [stream](Streams). The events of the stored rows are added, and the
//! stream is folded with the code of the live path. A pair sees the events that were known strictly before
//! its time.
//!
//! An entity may have several *window states* (summaries of its events), as when one counts rows and another
//! one labels. They share one stream here, so that all features of a pair are computed together.
//!
//! The caller takes these steps:
//!
//! 1. [`Retrieval::add_reads`] opens the streams, and returns the query for their events.
//! 2. The primaries [`scan`] their rows with that, and [`Retrieval::add_page`] takes the results. If the
//!    map has an archive, [`Retrieval::add_archive`] scans that instead.
//! 3. [`Retrieval::fold`] computes the features of the pairs.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

mod scan;

use std::{mem, sync::Arc};

use embergrid_base::row::{
    Column, Kind, Scalar, WindowsName, enrichment::check_read_time, parse_entity, tuple,
};
use embergrid_definitions::{
    enrich::{Coverage, NamedFeature, NamedWindows},
    expr::StepBudget,
    rolling::{Event, Horizons, WindowState},
};
use embergrid_types::{Error, Key, KeyRef, Result, Timestamp};

pub use self::scan::{RetrievalPage, RetrievalQuery, RetrievalScan};
use super::{
    filter::StreamFilter,
    spill::Scratch,
    streams::{Order, Position, Role, StreamId, Streams, USUAL_DELAY_MS},
    survey::Survey,
};
use crate::{
    job::{Sources, pace::TimeSlice, sources::scan_start},
    partition::{MapView, no_features},
};

/// The bytes of values at which a batch of results is full.
const BATCH_BYTES: usize = 256 << 10;
/// The filter of streams travels with the request for each page, so it must be much smaller than a page.
const FILTER_BYTES: usize = 128 << 10;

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
    /// How many pairs leave out a row within their window that arrived long after its event time.
    pub delayed: u32,
}

/// A retrieval in progress.
pub struct Retrieval {
    request: RetrievalRequest,
    view: Arc<MapView>,
    /// The name and the type of the entity.
    entity: Column,
    /// The name of the map's column of event times.
    time_column: String,
    /// The client is warned of unseen rows that arrived more than this after their event times.
    lateness_ms: i64,
    features: WantedFeatures,
    /// The query for the events, apart from its filter.
    query: RetrievalQuery,
    /// What the scans have found out about all rows of the map.
    survey: Survey,
    streams: Streams,
    slice: TimeSlice,
}

/// The features that a client asks for.
struct WantedFeatures {
    /// The window states of the entity that have a wanted feature. Each computes only those features.
    windows: Vec<NamedWindows>,
    /// The wanted features, in the order of the result.
    outputs: Vec<NamedFeature>,
}

impl Retrieval {
    /// Checks a request at cluster time `now`. The retrieval holds up to `budget` bytes of reads and events
    /// in memory, or fewer if `scratch` does not grant so many.
    ///
    /// # Errors
    /// `invalid` if the map lacks the entity or a feature, a feature awaits its backfill, or a time is in
    /// the future.
    pub fn new(
        view: &Arc<MapView>,
        mut request: RetrievalRequest,
        now: Timestamp,
        budget: usize,
        scratch: Box<dyn Scratch>,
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
        for &time_ms in &request.times_ms {
            check_read_time(Timestamp(time_ms), now)?;
        }

        let entity = match request.entity.take() {
            Some(entity) => entity,
            None => columns[plan.schema.affinity().ok_or_else(|| no_features(view))?].name.clone(),
        };
        let name = WindowsName { map: map.name.clone(), entity };
        let (windows, outputs) = select_features(view, &name, &request.features)?;

        let query = RetrievalQuery {
            schema: plan.schema.id(),
            ids: windows.iter().map(|windows| windows.id).collect(),
            level: map.enrichment.ready,
            is_history: request.is_history,
            now,
            map: map.id,
            filter: StreamFilter::default(),
        };

        let kind = windows.first().map_or(Kind::Str, |windows| windows.entity_kind);
        Ok(Retrieval {
            request,
            view: view.clone(),
            entity: Column::new(name.entity, kind),
            time_column: columns[plan.time].name.clone(),
            lateness_ms: plan.layout.lateness_ms().max(USUAL_DELAY_MS),
            features: WantedFeatures { windows, outputs },
            query,
            survey: Survey::default(),
            streams: Streams::new(scratch, budget, Order::Knowledge),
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
        self.features
            .outputs
            .iter()
            .map(|feature| Column::new(feature.name.clone(), feature.kind).nullable())
            .collect()
    }

    /// Adds the reads of the pairs. Returns the query for their events.
    ///
    /// # Errors
    /// `invalid` if an entity is not of its type, and the errors of the [`Scratch`].
    pub async fn add_reads(&mut self) -> Result<RetrievalQuery> {
        let count = u32::try_from(self.request.entities.len())
            .map_err(|_| Error::invalid("the request has too many pairs"))?;
        for index in 0..count {
            let text = &self.request.entities[index as usize];
            let entity = parse_entity(&self.entity.name, self.entity.kind, text)?;
            let id = StreamId(self.query.map, Key::new(KeyRef::Bytes(&entity), None)?);
            let time = Timestamp(self.request.times_ms[index as usize]);
            self.streams.add_outside_read(&id, Position { time, arrival: time.as_micros() }, index, &[]);

            self.streams.make_room().await?;
            self.slice.spend(0).await;
        }

        Ok(RetrievalQuery { filter: self.streams.filter(FILTER_BYTES), ..self.query.clone() })
    }

    /// Adds the events of a page.
    ///
    /// # Errors
    /// The errors of the [`Scratch`].
    pub async fn add_page(&mut self, page: RetrievalPage) -> Result<()> {
        self.survey.merge(page.survey);
        for event in page.events {
            self.streams.add_outside_event(&event);
            self.streams.make_room().await?;
            self.slice.spend(0).await;
        }
        Ok(())
    }

    /// Adds the events in the map's archive. Returns the latest event times among the rows that it lacks.
    ///
    /// # Errors
    /// If the archive cannot be read, and the errors of the [`Scratch`].
    pub async fn add_archive(&mut self, sources: &Sources, query: &RetrievalQuery) -> Result<Horizons> {
        let view = sources.map(query.map)?;
        let events = query.compile(view)?;
        let Some(first_read) = self.streams.first_read(|_| true) else { return Ok(Horizons::default()) };
        let since = self.features.windows.iter().map(|windows| scan_start(&windows.plan, first_read)).min();

        let mut scan = sources.scan_archive(query.map, since).await?;
        while let Some(rows) = scan.next().await? {
            let mut page = RetrievalPage::default();
            for archived in rows {
                let steps = StepBudget::for_row();
                events.add(view, &mut page, &archived.record, &steps)?;
                self.slice.spend(steps.spent()).await;
            }
            self.add_page(page).await?;
        }
        Ok(scan.horizons())
    }

    /// Ends a retrieval that has all its events, and gives the features of its pairs to `emit`. `horizons`
    /// are the latest event times among the expired rows. They must have been read after the rows.
    ///
    /// # Errors
    /// `invalid` if the request should have had the option `history`, and those of `emit`.
    pub async fn fold<F: Future<Output = Result<()>>>(
        mut self,
        horizons: &Horizons,
        mut emit: impl FnMut(RetrievedBatch) -> F,
    ) -> Result<()> {
        self.check_times_are_known(horizons)?;
        let coverages: Vec<_> = self
            .features
            .windows
            .iter()
            .map(|windows| self.survey.coverage(&self.view, windows, horizons))
            .collect();

        let mut batch = RetrievedBatch::default();
        let mut streams = self.streams.finish().await?;
        while let Some((_, mut stream)) = streams.next().await? {
            if !stream.has_reads() {
                continue;
            }

            let mut states = vec![Vec::new(); self.features.windows.len()];
            stream.sort();
            let unseen = stream.unseen_rows(self.lateness_ms);
            for (role, time, _, event) in stream.items() {
                if let Role::Read(pair) = role {
                    batch.pairs.push(pair);
                    self.features.read(&states, time, &coverages, &mut batch);
                    if unseen.get(&pair).is_some_and(|unseen| self.features.has_window_over(*unseen, time)) {
                        batch.delayed += 1;
                    }
                } else if let Some((&index, packed)) = event.0.split_last() {
                    let index = usize::from(index);
                    let layout = &self.features.windows[index].plan.layout;
                    states[index] = WindowState(&states[index]).fold(layout, Event(packed));
                }

                if batch.values.len() >= BATCH_BYTES {
                    emit(mem::take(&mut batch)).await?;
                }
                let state_bytes: usize = states.iter().map(Vec::len).sum();
                self.slice.spend(state_bytes as u64).await;
            }
        }

        if !batch.pairs.is_empty() {
            emit(batch).await?;
        }
        Ok(())
    }

    /// Rejects times at which the map had events by their event times, but the grid knew none of them yet.
    fn check_times_are_known(&self, horizons: &Horizons) -> Result<()> {
        if self.request.is_history {
            return Ok(());
        }
        let Some(start) = self.survey.start(self.query.map, horizons) else { return Ok(()) };

        let mut times = self.request.times_ms.iter().copied().map(Timestamp);
        let Some(time) = times.find(|time| start.hides_events(*time)) else {
            return Ok(());
        };
        Err(Error::invalid(start.describe(&self.view.map.name, time))
            .hint("to treat each event as known at its event time, use the option `history=true`"))
    }
}

impl WantedFeatures {
    /// Whether the window of any wanted feature at `time` reaches back to an `earlier` time.
    fn has_window_over(&self, earlier: Timestamp, time: Timestamp) -> bool {
        self.windows.iter().any(|NamedWindows { plan, .. }| {
            plan.incomplete_columns(0..plan.layout.series(), time, earlier).next().is_some()
        })
    }

    /// Appends the features at `time` to a batch. `states` and `coverages` have an element for each of the
    /// windows.
    fn read(&self, states: &[Vec<u8>], time: Timestamp, coverages: &[Coverage], batch: &mut RetrievedBatch) {
        let mut features = Vec::with_capacity(states.len());
        for ((windows, state), coverage) in self.windows.iter().zip(states).zip(coverages) {
            // No read is too late, because no event counts as known before its event time.
            features.push(windows.read(Some(state.as_slice()), time, coverage).unwrap_or_default());
        }

        for output in &self.outputs {
            let value = features.iter().find_map(|features| features.get(output.column));
            tuple::push(&mut batch.values, value.unwrap_or(Scalar::Null));
        }

        let is_incomplete =
            coverages.iter().any(|coverage| coverage.incomplete_columns(time).next().is_some());
        batch.incomplete += u32::from(is_incomplete);
    }
}

/// Finds the `wanted` features of an entity, or all if none is named, and the window states that have them.
fn select_features(
    view: &MapView,
    name: &WindowsName,
    wanted: &[String],
) -> Result<(Vec<NamedWindows>, Vec<NamedFeature>)> {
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

    for &(index, feature) in &found {
        // The rows may still lack computed columns that an added feature of a section reads.
        let NamedWindows { plan, coverage, .. } = &all[index];
        if let Some(coverage) = coverage
            && !plan.columns_of(0..coverage.ready).any(|column| column == feature.column)
        {
            return Err(Error::invalid(format!("the feature `{}` awaits its backfill", feature.name))
                .hint(format!("wait for it with `embergrid job backfill {}`", name.map)));
        }
    }

    let features: Vec<NamedFeature> = found.into_iter().map(|(_, feature)| feature.clone()).collect();
    let selected =
        all.iter().filter_map(|windows| windows.only(|feature| features.contains(feature))).collect();
    Ok((selected, features))
}
