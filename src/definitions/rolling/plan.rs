//! The compiled rolling features of a map: from a row to its event, and from a window state to the row's
//! features. A *rolling feature* is an aggregate over the earlier events of the row's *entity*, such as a
//! card.
//!
//! A write uses the [`Plan`] twice. [`Plan::event`] evaluates the features' expressions on the row, and packs
//! the results as an [`Event`]. [`Plan::features`] reads the aggregates from the *window state*, the packed
//! summary of the earlier events of the row's entity.
//!
//! Features over the same value share a *series* of the window state, and an event has one *sample* for each
//! series. Series are ordered by the schema that added them. The newest may still await their *backfill*, the
//! job that computes them from the stored rows, so reads take the number of leading series that are `ready`.
//! A *retired* feature was removed from the definition, and keeps only its column. The *lateness* is how far
//! an event may be behind its entity's newest one and still get features.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{ops::Range, sync::Arc};

use embergrid_base::row::{
    Kind, RowRef, Scalar, Schema,
    enrichment::is_future,
    rolling_file::{Aggregate, Arguments, FutureEvents},
};
use embergrid_types::{Error, Result, SchemaId, Timestamp};

use super::{
    EntityKind, Event, Features, Layout, WindowState, decay,
    event::{MAX_SAMPLE_BYTES, push_sample, too_long, write_sample},
    layout::SeriesKind,
    ledger,
    numbers::{self, Scan, Summary},
    provenance, quantile, recent, set, slope,
    timeline::{Timeline, Window, push_section},
    values,
};
use crate::expr::{Expr, Predicate, RowInput};

/// The earliest event time, the year 1. The bound keeps sums and differences of times and windows from
/// overflowing.
const EARLIEST: Timestamp = Timestamp(-62_135_596_800_000);

/// The rolling features of a map, compiled for one schema.
#[derive(Debug)]
pub struct Plan {
    /// The schema that reads the rows.
    pub schema: Arc<Schema>,
    /// The layout of the window states.
    pub layout: Arc<Layout>,
    /// The column of the event time.
    pub time: usize,
    /// The column that holds the sequence number of the row's first write.
    pub created: usize,
    /// The column of the time at which the row was admitted.
    pub admitted: usize,
    /// The columns of the scores and decisions that its active features read.
    pub score_inputs: Vec<usize>,
    pub(super) series: Vec<SeriesPlan>,
    /// The columns of the active features, and then those of retired ones. Each is followed by the column of
    /// its provenance, if it has one.
    pub(crate) columns: Vec<usize>,
    /// The treatment of events whose time is in the future.
    pub(super) future: FutureEvents,
    /// The kinds of entity that the [provenance] of a copied value names, so that an
    /// erasure can find the value.
    pub(super) entities: Vec<EntityKind>,
}

/// The expressions that feed one series, and the features that are read from it.
#[derive(Debug)]
pub(super) struct SeriesPlan {
    /// The schema that added it. Series are in this order.
    pub(super) since: SchemaId,
    pub(super) kind: SeriesKind,
    /// The aggregated values: none for a plain count, and several only for a sequence or a slope.
    pub(super) of: Vec<Expr>,
    /// The `where` of its features. The series skips the events that do not satisfy it.
    pub(super) condition: Option<Predicate>,
    /// The number of a window's newest events that a quantile reads.
    pub(super) keep: usize,
    /// Shortest window first; empty if all are retired.
    pub(super) features: Vec<FeaturePlan>,
}

/// One active feature: an aggregate over a window, and the column that receives it.
#[derive(Clone, Debug)]
pub(super) struct FeaturePlan {
    pub(super) column: usize,
    /// The hidden column for the [provenance] of its value, if it has one.
    pub(super) provenance: Option<usize>,
    pub(super) kind: Kind,
    /// `None` for a plain count, which counts the events whatever their values.
    pub(super) aggregate: Option<Aggregate>,
    pub(super) arguments: Arguments,
    pub(super) window_ms: i64,
}

/// The ways in which an event can be out of order (protocol rule 31).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Untimely {
    /// Older than its entity's newest event, within the lateness: it gets the features of its own time.
    Late,
    /// Older by more than the lateness: it gets no features.
    TooLate,
    /// More than a minute ahead of partition time.
    Future,
}

impl Untimely {
    /// The name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Untimely::Late => "late",
            Untimely::TooLate => "too_late",
            Untimely::Future => "future",
        }
    }
}

impl SeriesPlan {
    /// The columns that its `of` and its `where` read.
    pub(super) fn inputs(&self) -> impl Iterator<Item = usize> + '_ {
        self.of.iter().flat_map(Expr::columns).chain(self.condition.iter().flat_map(Predicate::columns))
    }

    /// The columns that one of its features reads. A plain count may share the series, and reads no `of`.
    pub(super) fn inputs_of(&self, feature: &FeaturePlan) -> impl Iterator<Item = usize> + use<'_> {
        let of: &[Expr] = if feature.aggregate.is_some() { &self.of } else { &[] };
        of.iter().flat_map(Expr::columns).chain(self.condition.iter().flat_map(Predicate::columns))
    }
}

impl Plan {
    /// The time that a row states.
    pub fn stated_time(&self, row: RowRef<'_>) -> Timestamp {
        Timestamp(row.i64(self.time).unwrap_or(i64::MIN))
    }

    /// The cluster time at which a stored row was admitted, in microseconds. A row that was stored before the
    /// map had `[rolling]` has no such time, and counts as known from its event time on.
    pub fn admitted_us(&self, row: RowRef<'_>) -> i64 {
        row.i64(self.admitted).unwrap_or_else(|| self.stated_time(row).as_micros())
    }

    /// The time that a packed row states; none if it is null, or the plan's schema cannot read the row.
    #[inline]
    pub fn time_in(&self, row: &[u8]) -> Option<Timestamp> {
        RowRef::trusted(&self.schema, row).ok()?.i64(self.time).map(Timestamp)
    }

    /// Classifies an event of this time at partition time `now`; none if it is in order.
    pub fn untimely(&self, state: WindowState<'_>, time: Timestamp, now: Timestamp) -> Option<Untimely> {
        if is_future(time, now) {
            return Some(Untimely::Future);
        }

        let state = state.at(time.0);
        let late_ms = state.newest()?.saturating_sub(time.0);
        if late_ms <= 0 {
            None
        } else if late_ms > state.lateness_ms(&self.layout) {
            Some(Untimely::TooLate)
        } else {
            Some(Untimely::Late)
        }
    }

    /// The time at which an event counts, given the one that it states and partition time.
    ///
    /// # Errors
    /// `invalid` for a time before the year 1, and for one in the future unless the map takes it as now.
    pub fn event_time(&self, stated: Timestamp, now: Timestamp) -> Result<Timestamp> {
        let column = &self.schema.columns()[self.time].name;
        if is_future(stated, now) {
            return match self.future {
                FutureEvents::Now => Ok(now),
                FutureEvents::Refuse => Err(Error::invalid(format!(
                    "`{column}` is {stated}, in the future: the cluster's clock says {now}"
                ))
                .hint("check the writer's clock and time zone, or write `future = \"now\"` under [rolling]")),
            };
        }
        if stated < EARLIEST {
            return Err(Error::invalid(format!("`{column}` is {stated}, before the year 1")));
        }
        Ok(stated)
    }

    /// The time at which features "as of now" are read. It is later than `now` if the entity has an event
    /// that is a little ahead of the clock, so that the event is included.
    pub fn present(state: WindowState<'_>, now: Timestamp) -> Timestamp {
        state.newest().map_or(now, |newest| now.max(Timestamp(newest)))
    }

    /// Packs the [`Event`] of a row, at its [event time](Plan::event_time). `is_replaced` says that this is
    /// not the time that the writer stated. A feature whose `where` fails skips the event, and `failed` gets
    /// its column. So does a feature over scores or decisions, whichever of its expressions fails.
    ///
    /// # Errors
    /// `invalid` if `of` fails on the row, the steps run out, or a value for `first` or `last` is too long.
    pub fn event(
        &self,
        row: &RowInput<'_>,
        time: Timestamp,
        is_replaced: bool,
        failed: &mut dyn FnMut(usize),
    ) -> Result<Vec<u8>> {
        self.pack_event(row, time, is_replaced, 0..self.series.len(), failed)
    }

    /// Packs an event for `series` only. `None` if it affects none of them. The errors are those of
    /// [`Plan::event`].
    pub fn partial_event(
        &self,
        row: &RowInput<'_>,
        time: Timestamp,
        series: Range<usize>,
        failed: &mut dyn FnMut(usize),
    ) -> Result<Option<Vec<u8>>> {
        let event = self.pack_event(row, time, false, series.clone(), failed)?;
        let is_taken = Event(&event).samples().take(series.end).any(|sample| sample.is_some());
        Ok(is_taken.then_some(event))
    }

    /// Packs an event with samples for the series in `taken`. The other series skip it.
    fn pack_event(
        &self,
        row: &RowInput<'_>,
        time: Timestamp,
        is_replaced: bool,
        taken: Range<usize>,
        failed: &mut dyn FnMut(usize),
    ) -> Result<Vec<u8>> {
        // The header has 9 bytes, and a typical sample, a number with its length, fits in 10.
        let mut event = Vec::with_capacity(9 + 10 * self.series.len());
        event.extend_from_slice(&time.0.to_le_bytes());
        event.push(u8::from(is_replaced));

        // The series before the range need an explicit skip. Those after it skip an event that ends early.
        for _ in 0..taken.start {
            push_sample(&mut event, None);
        }

        // The row's provenance is computed at most once, for the first series that stores it.
        let mut packed_provenance = None;
        for (series, packing) in self.series.iter().zip(&self.layout.series).take(taken.end).skip(taken.start)
        {
            let provenance = if packing.is_traced {
                Some(
                    packed_provenance
                        .get_or_insert_with(|| provenance::of_row(&self.entities, row))
                        .as_slice(),
                )
            } else {
                None
            };
            if let Err(error) = series.sample(row, provenance, packing.is_of_labels, &mut event, failed) {
                // A row that has its scores can no longer be rejected.
                if series.is_feedback(&self.schema) && !row.steps().is_exhausted() {
                    series.skip_value(&mut event, failed);
                    continue;
                }

                // Prefer to name a feature that reads the value over a plain count that shares its series.
                let reads_value = series.features.iter().find(|feature| feature.aggregate.is_some());
                let column = reads_value.unwrap_or(&series.features[0]).column;
                return Err(
                    error.within(format_args!("rolling feature `{}`", self.schema.columns()[column].name))
                );
            }
        }
        Ok(event)
    }

    /// The features at an [event time](Plan::event_time), of the first `ready` series. Those that are missing
    /// are left out: all for an event that is too late, `unseen` without a row, and those that the window
    /// state cannot tell.
    pub fn features<'a>(
        &'a self,
        state: WindowState<'a>,
        ready: usize,
        Timestamp(until): Timestamp,
        row: Option<&RowInput<'_>>,
    ) -> Features<'a> {
        let state = state.at(until);
        let mut features = Features::with_capacity(self.columns.len());
        if self.is_in_time(state, until) {
            for (series, timeline) in self.series.iter().zip(state.timelines(&self.layout)).take(ready) {
                series.read(&timeline, until, row, &mut features);
            }
        }
        features
    }

    /// The [`features`](Plan::features) for a read that is served or missed as a whole. `None` if it is too
    /// late: it is behind the entity's newest event by more than the lateness, or by so many events that the
    /// window state cannot tell a feature (protocol rule 31).
    pub fn features_in_time<'a>(
        &'a self,
        state: WindowState<'a>,
        ready: usize,
        Timestamp(until): Timestamp,
        row: Option<&RowInput<'_>>,
    ) -> Option<Features<'a>> {
        let state = state.at(until);
        if !self.is_in_time(state, until) {
            return None;
        }

        let mut features = Features::with_capacity(self.columns.len());
        for (series, timeline) in self.series.iter().zip(state.timelines(&self.layout)).take(ready) {
            let lacks_events = series.read(&timeline, until, row, &mut features);
            if lacks_events && until < timeline.newest && !series.features.is_empty() {
                return None;
            }
        }
        Some(features)
    }

    /// A plan that reads only the features in these `columns`, as if the others were retired. It must not
    /// pack events.
    pub(crate) fn only(&self, columns: &[usize]) -> Plan {
        let mut narrowed = Vec::with_capacity(self.series.len());
        for series in &self.series {
            let wanted = series.features.iter().filter(|feature| columns.contains(&feature.column));
            let features: Vec<FeaturePlan> = wanted.cloned().collect();
            let (of, condition) = if features.is_empty() {
                (Vec::new(), None)
            } else {
                (series.of.clone(), series.condition.clone())
            };
            narrowed.push(SeriesPlan { of, condition, features, ..*series });
        }

        Plan {
            schema: self.schema.clone(),
            layout: self.layout.clone(),
            series: narrowed,
            columns: columns.to_vec(),
            score_inputs: Vec::new(),
            entities: Vec::new(),
            ..*self
        }
    }

    /// Whether [`features`](Plan::features) leaves out one because it needs labels that the window state no
    /// longer keeps individually (protocol rule 94).
    #[cold]
    pub fn lacks_labels(&self, state: WindowState<'_>, ready: usize, Timestamp(until): Timestamp) -> bool {
        let timelines = state.at(until).timelines(&self.layout);
        self.series.iter().zip(timelines).take(ready).any(|(series, timeline)| {
            timeline.series.is_of_labels
                && ledger::read(series, &timeline, until, None, &mut Features::default())
        })
    }

    /// The [`features`](Plan::features) of an event, and the window state with the event
    /// [folded](WindowState::fold) in. Each series is parsed once for both. `layout` is the plan's, as the
    /// replicas have it.
    pub fn read_and_fold<'a>(
        &self,
        (state, layout): (WindowState<'a>, &'a Layout),
        ready: usize,
        event: Event<'_>,
        row: &RowInput<'_>,
    ) -> (Features<'a>, Vec<u8>) {
        debug_assert_eq!(*layout, *self.layout);
        let until = event.time();
        let mut features = Features::with_capacity(self.columns.len());

        // An event that is too late gets no features, but is still folded in.
        let readable = if self.is_in_time(state.at(until), until) { ready } else { 0 };
        let mut unread = self.series.iter().take(readable);
        let folded = state.visit_and_fold(layout, event, &mut |timeline| {
            if let Some(series) = unread.next() {
                series.read(timeline, until, Some(row), &mut features);
            }
        });
        (features, folded)
    }

    /// Whether an event at this time gets features: it is behind the newest one by no more than the lateness.
    fn is_in_time(&self, state: WindowState<'_>, time: i64) -> bool {
        state.newest().is_none_or(|newest| newest - time <= state.lateness_ms(&self.layout))
    }

    /// Whether a stored row came too late to get features: it is an event, and lacks all features of the
    /// first `ready` series.
    pub fn was_too_late(&self, row: RowRef<'_>, ready: usize) -> bool {
        // History lacks the features over scores and decisions even if it is in time.
        let is_feedback =
            |column: &usize| self.has_feedback() && self.feedback_columns().any(|other| other == *column);
        let mut columns = self.columns_of(0..ready).filter(|column| !is_feedback(column)).peekable();
        !row.is_null(self.created)
            && columns.peek().is_some()
            && columns.all(|column| row.is_null(column) && row.lacks(column))
    }

    /// The columns of all features, retired ones included.
    pub fn columns(&self) -> impl ExactSizeIterator<Item = usize> + '_ {
        self.columns.iter().copied()
    }

    /// The columns of its active features with these names, and those of their provenance.
    pub fn columns_named(&self, names: &[String]) -> Vec<usize> {
        let features = self.series.iter().flat_map(|series| &series.features);
        features
            .filter(|feature| names.contains(&self.schema.columns()[feature.column].name))
            .flat_map(FeaturePlan::columns)
            .collect()
    }

    /// The columns that hold the provenance of its active features.
    pub fn provenance_columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.series.iter().flat_map(|series| &series.features).filter_map(|feature| feature.provenance)
    }

    /// The columns that the provenance is computed from; none if no feature stores it.
    pub(crate) fn provenance_inputs(&self) -> impl Iterator<Item = usize> + '_ {
        let has_provenance = self.provenance_columns().next().is_some();
        let entities: &[EntityKind] = if has_provenance { &self.entities } else { &[] };
        entities.iter().flat_map(EntityKind::columns)
    }

    /// The columns of the features that have a `where`.
    pub fn conditional_columns(&self) -> impl Iterator<Item = usize> + '_ {
        let series = self.series.iter().filter(|series| series.condition.is_some());
        series.flat_map(|series| &series.features).map(|feature| feature.column)
    }

    /// The columns of the features of these series, without retired ones.
    pub fn columns_of(&self, series: Range<usize>) -> impl Iterator<Item = usize> + '_ {
        let series = self.series.get(series).unwrap_or_default();
        series.iter().flat_map(|series| &series.features).flat_map(FeaturePlan::columns)
    }

    /// The columns that the feature in `column` is computed from, besides entity and time. It is empty if
    /// `column` is not that of a feature.
    pub fn inputs_of(&self, column: usize) -> impl Iterator<Item = usize> + '_ {
        self.series.iter().flat_map(move |series| {
            let features = series.features.iter();
            let filling = features.filter(move |feature| feature.columns().any(|filled| filled == column));
            filling.flat_map(move |feature| series.inputs_of(feature))
        })
    }

    /// The columns that its features aggregate or select by, with repeats.
    pub fn inputs(&self) -> impl Iterator<Item = usize> + '_ {
        self.series.iter().filter(|series| !series.features.is_empty()).flat_map(SeriesPlan::inputs)
    }

    /// Whether a row lacks a column that the feature in `column` is computed from. If so, the earlier rows
    /// lack it too, and a backfill would take their missing values for nulls.
    pub fn lacks_inputs(&self, row: RowRef<'_>, column: usize) -> bool {
        self.inputs_of(column).any(|input| row.lacks(input))
    }

    /// The number of series that were added up to this schema.
    pub fn series_upto(&self, schema: SchemaId) -> usize {
        self.series.partition_point(|series| series.since <= schema)
    }

    /// Whether [`Plan::features`] compares the values of a row with those of the window state.
    pub fn needs_row(&self) -> bool {
        let may_have_hashes =
            |series: &SeriesPlan| matches!(series.kind, SeriesKind::Set | SeriesKind::Recent { .. });
        self.series.iter().any(may_have_hashes) && self.unseen().next().is_some()
    }

    /// The columns of the `unseen` features, each with the expression for the row's own value.
    pub fn unseen(&self) -> impl Iterator<Item = (usize, &Expr)> {
        self.series.iter().flat_map(|series| {
            let unseen =
                series.features.iter().filter(|feature| feature.aggregate == Some(Aggregate::Unseen));
            unseen.filter_map(|feature| Some((feature.column, series.of.first()?)))
        })
    }

    /// Whether all features are retired, so that a write produces no event.
    pub fn is_retired(&self) -> bool {
        self.series.iter().all(|series| series.features.is_empty())
    }
}

impl SeriesPlan {
    /// Whether a row satisfies `where`.
    ///
    /// If the condition fails, as on a division by zero, the row is not selected and `failed` gets the column
    /// of each feature. Running out of evaluation steps is an error instead, because all series share them.
    fn selects(&self, row: &RowInput<'_>, failed: &mut dyn FnMut(usize)) -> Result<bool> {
        let Some(condition) = &self.condition else { return Ok(true) };
        match condition.matches(row) {
            Err(_) if !row.steps().is_exhausted() => {
                for feature in &self.features {
                    failed(feature.column);
                }
                Ok(false)
            }
            selected => selected,
        }
    }

    /// Appends to `event` what this series takes from a row. `provenance` is the row's packed provenance, if
    /// the series stores it.
    fn sample(
        &self,
        row: &RowInput<'_>,
        provenance: Option<&[u8]>,
        is_label: bool,
        event: &mut Vec<u8>,
        failed: &mut dyn FnMut(usize),
    ) -> Result<()> {
        if self.features.is_empty() || !self.selects(row, failed)? {
            push_sample(event, None);
            return Ok(());
        }

        match (self.kind, self.of.first()) {
            (SeriesKind::Recent { sample, .. }, _) => {
                return recent::sample(self, sample, row, provenance, event);
            }
            (SeriesKind::Points, _) => {
                let point = slope::sample(self, row, Event(event).time())?;
                push_sample(event, Some(point.as_flattened()));
            }
            (_, Some(expr)) => return self.sample_value(expr, row, provenance, is_label, event),
            // A series of numbers may go on counting events after the features of its values are retired.
            (SeriesKind::Numbers, None) => push_sample(event, Some(&f64::NAN.to_le_bytes())),
            // A decayed count is kept as a series in which every event has the number 1.
            (SeriesKind::Decayed { .. }, None) => push_sample(event, Some(&1_f64.to_le_bytes())),
            (_, None) => push_sample(event, Some(&[])),
        }
        Ok(())
    }

    /// Appends the sample of a series of one value.
    #[inline(always)]
    fn sample_value(
        &self,
        expr: &Expr,
        row: &RowInput<'_>,
        provenance: Option<&[u8]>,
        is_label: bool,
        event: &mut Vec<u8>,
    ) -> Result<()> {
        let mut excess = None;
        expr.with_scalar(row, |value| match self.kind {
            SeriesKind::Decayed { .. } if numbers::of(value).is_nan() => push_sample(event, None),
            SeriesKind::Numbers | SeriesKind::Decayed { .. } => {
                push_sample(event, Some(&numbers::of(value).to_le_bytes()))
            }
            SeriesKind::Set => {
                let hash = values::pack(value, |packed| packed.map(set::sample));
                push_sample(event, hash.as_ref().map(|hash| &hash[..]));
            }
            // `first` and `last` copy the value.
            _ => values::pack(
                value,
                #[inline(always)]
                |packed| match packed {
                    Some(packed) if packed.len() > MAX_SAMPLE_BYTES => excess = Some(packed.len()),
                    Some(packed) if let Some(provenance) = provenance => write_sample(event, |sample| {
                        push_section(sample, |sample| sample.extend_from_slice(provenance));
                        sample.extend_from_slice(packed);
                    }),
                    _ => push_sample(event, packed),
                },
            ),
        })?;

        let Some(bytes) = excess else { return Ok(()) };
        if is_label && provenance.is_some() {
            // Rejecting the label would let a payer prevent a chargeback by paying with an overlong value.
            // The label is accepted, and its value is missing, like an erased one.
            push_sample(event, Some(&[]));
            return Ok(());
        }
        Err(too_long(expr.text(), bytes))
    }

    /// Adds the features of this series to `out`, for windows that end at `until`. Missing ones are left out.
    ///
    /// Returns whether one is missing because the series has dropped or merged events that it needs. Labels
    /// have their own [`Plan::lacks_labels`].
    #[inline]
    fn read<'a>(
        &self,
        timeline: &Timeline<'a>,
        until: i64,
        row: Option<&RowInput<'_>>,
        out: &mut Features<'a>,
    ) -> bool {
        if timeline.series.is_of_labels {
            ledger::read(self, timeline, until, row, out);
            return false;
        }

        let windows =
            self.features.iter().map(|feature| (feature, Window { after: until - feature.window_ms, until }));
        let mut lacks_events = false;
        match self.kind {
            SeriesKind::Times | SeriesKind::Numbers => {
                // The features are ordered by the length of their windows, so one scan serves them all.
                let Some(mut scan) = Scan::<Summary>::new(timeline, until) else { return true };
                for (feature, window) in windows {
                    if let Arguments::Quantile(q) = feature.arguments {
                        let known = quantile::read(q.into(), self.keep, timeline, window);
                        lacks_events |= known.is_none();
                        out.push_known(feature.column, known);
                    } else {
                        let value = feature.of_summary(&scan.back_to(window.after));
                        out.push(feature.column, value.unwrap_or(Scalar::Null));
                    }
                }
            }
            SeriesKind::Decayed { half_life_ms } => {
                for (feature, window) in windows {
                    let aggregate = feature.aggregate.unwrap_or(Aggregate::Count);
                    let Some(value) = decay::read(aggregate, half_life_ms, timeline, window) else {
                        return true;
                    };
                    out.push(feature.column, value);
                }
            }
            SeriesKind::Points => return slope::read(self, timeline, until, out),
            SeriesKind::Recent { n, sample } => {
                return recent::read(self, n as usize, sample, timeline, until, row, out);
            }
            SeriesKind::First | SeriesKind::Last => {
                for (feature, window) in windows {
                    let known = match self.kind {
                        SeriesKind::First => values::first(timeline, window),
                        _ => values::last(timeline, window),
                    };
                    match known {
                        Some(sample) => feature.push_copy(sample, timeline.series.is_traced, out),
                        None => lacks_events = true,
                    }
                }
            }
            SeriesKind::Set => {
                for (feature, window) in windows {
                    if feature.aggregate == Some(Aggregate::Unseen) {
                        let lacks = |sample: &[u8]| set::is_unseen(timeline, window, sample);
                        out.push_known(feature.column, row.and_then(|row| self.is_unseen(row, lacks)));
                    } else {
                        let known = set::distinct(timeline, window);
                        lacks_events |= known.is_none();
                        out.push_known(feature.column, known.map(Scalar::I64));
                    }
                }
            }
        }
        lacks_events
    }

    /// The value of `unseen` for a row; `None` if it is unknown. `lacks` says whether the window lacks the
    /// hash of the row's value.
    pub(super) fn is_unseen(
        &self,
        row: &RowInput<'_>,
        lacks: impl FnOnce(&[u8]) -> Option<bool>,
    ) -> Option<Scalar<'static>> {
        let expr = self.of.first()?;
        let sample =
            expr.with_known_scalar(row, |value| values::pack(value, |packed| packed.map(set::sample)))?;
        match sample {
            Some(sample) => lacks(&sample).map(Scalar::Bool),
            None => Some(Scalar::Null),
        }
    }
}

impl FeaturePlan {
    /// The value of a minimum or a maximum.
    #[inline(always)]
    fn extreme(&self, number: f64) -> Scalar<'static> {
        if self.kind == Kind::Timestamp {
            Scalar::Timestamp(Timestamp(number as i64))
        } else {
            Scalar::F64(number)
        }
    }

    /// The feature's column, followed by that of its provenance, if it has one.
    pub(super) fn columns(&self) -> impl Iterator<Item = usize> {
        std::iter::once(self.column).chain(self.provenance)
    }

    /// Adds the value of `first` or `last` and its provenance to `out`, given the sample that the window has.
    /// An empty window gives null, and an erased value is missing.
    #[inline(always)]
    pub(super) fn push_copy<'a>(&self, sample: Option<&'a [u8]>, is_traced: bool, out: &mut Features<'a>) {
        let (provenance, value) = match sample {
            Some(sample) if is_traced => {
                let Some((provenance, value)) = provenance::split(sample) else { return };
                (Scalar::Bytes(provenance), Some(value))
            }
            untraced => (Scalar::Null, untraced),
        };

        let value = value.and_then(|value| values::unpack(value, self.kind));
        out.push(self.column, value.unwrap_or(Scalar::Null));
        if let Some(column) = self.provenance {
            out.push(column, provenance);
        }
    }

    /// The feature's value for the numbers of its window; `None` for null.
    #[inline(always)]
    pub(super) fn of_summary(&self, summary: &Summary) -> Option<Scalar<'static>> {
        match self.aggregate {
            None => Some(Scalar::I64(summary.events as i64)),
            Some(Aggregate::Count) => Some(Scalar::I64(summary.count as i64)),
            Some(Aggregate::Sum) => Some(Scalar::F64(summary.sum)),
            Some(Aggregate::Mean) => summary.mean().map(Scalar::F64),
            Some(Aggregate::Stddev) => summary.stddev().map(Scalar::F64),
            Some(Aggregate::Min) if summary.count > 0.0 => Some(self.extreme(summary.min)),
            Some(Aggregate::Max) if summary.count > 0.0 => Some(self.extreme(summary.max)),
            Some(Aggregate::Min | Aggregate::Max) => None,
            // These are not read from a summary.
            Some(
                Aggregate::Distinct
                | Aggregate::Unseen
                | Aggregate::First
                | Aggregate::Last
                | Aggregate::Quantile
                | Aggregate::Slope
                | Aggregate::Sequence,
            ) => None,
        }
    }
}
