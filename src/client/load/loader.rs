//! [`Loader`], which writes many rows to a map.
//!
//! The decisions are made by [`Load`], a state machine without I/O: it checks rows, forms batches, chooses
//! what to retry, and keeps the report. The loader does the I/O around it. Pushed rows wait in a [`Queue`],
//! and leave it in *parts*. Each part is sent as one or more batches, until each of its rows has a final
//! answer.
//!
//! Rows that count in the windows (aggregates over recent events) of the same entity, such as one merchant,
//! may go to different partitions. Such a batch is *ordered*: each row carries its rank among those rows, by
//! which the nodes keep their order.

use std::mem;

use bytes::Bytes;
use embergrid_base::{
    load::{
        Attempt, BATCH_BYTES, BATCH_ROWS, Fault, Load, LoadInput, LoadMode, LoadPlan, LoadReport,
        PastEventsCheck, Receipt, RowOutcome, date_batch,
    },
    row::{Found, Patch, RowRef, with_affinity},
};
use embergrid_types::{BatchRank, Class, Error, Key, Result};
use tokio::sync::oneshot;

use super::{
    Packed,
    clock::ClusterClock,
    queue::{Entry, Queue, Step},
    repacker::Repacker,
};
use crate::{
    Map, Put, Sql,
    occurrences::Occurrences,
    wire::{
        is_bulk_call,
        v1::{self, PutMode, op::Verb},
    },
};

/// The number of rows that are read before yielding to the connections.
const YIELD_ROWS: usize = 128;

/// The values of one row of a load.
#[derive(Clone, Debug)]
pub enum LoadValue {
    /// A packed row, or a plain map's bytes.
    Row(Bytes),
    /// Some columns, for [`LoadMode::Update`] and [`LoadMode::Correction`].
    Patch(Patch),
}

impl LoadValue {
    fn packed(&self) -> &[u8] {
        match self {
            LoadValue::Row(row) => row,
            LoadValue::Patch(patch) => &patch.values,
        }
    }
}

/// The answer to a row that was [pushed](Loader::push).
#[derive(Debug)]
pub struct LoadAnswer {
    /// The row's line or position.
    pub position: u64,
    /// Its key.
    pub key: Key,
    /// Its outcome.
    pub result: Result<RowOutcome<Put>>,
}

/// The result of a load from memory.
#[derive(Debug)]
pub struct Loaded {
    /// The outcome of each row, at its position.
    pub results: Vec<Result<RowOutcome<Put>>>,
    /// The counts and warnings.
    pub report: LoadReport,
}

/// Loads packed rows or patches into one map, with retries. Writes of one row, and events of one entity, keep
/// their order.
///
/// [`run`](Self::run) loads rows from memory. For a longer input, [push](Self::push) some rows and
/// [send](Self::send) until that returns `None`; at the end, [close](Self::close) the loader, send again, and
/// get the [report](Self::report).
///
/// An update needs a scan of the map's keys if its key lacks the affinity (the part that selects the
/// partition). The loader collects these updates, and scans once at the end or when they take 1 GiB. With an
/// [idempotency key](Map::with_idempotency_key), the loader keeps the key of each row in memory until you
/// drop the loader.
#[derive(Debug)]
pub struct Loader {
    map: Map,
    load: Load<Put>,
    queue: Queue,
    input: LoadInput,
    /// The number of rows so far.
    rows_pushed: usize,
    /// Counts the writes to each row, which tells them apart under one idempotency key.
    occurrences: Occurrences,
    /// Adapts the rows if the columns of the map change during the load.
    repacker: Repacker,
    /// Whether a row of the last batch has found no primary within the timeout.
    has_outage: bool,
    /// The receiver of [`pace_warning`](Self::pace_warning).
    pace_listener: Option<oneshot::Sender<&'static str>>,
}

impl Loader {
    /// Begins a load with a [plan](crate::Description::plan_load) for this map.
    pub fn new(map: Map, plan: LoadPlan, input: LoadInput) -> Self {
        let mut load = Load::new(plan, input, crate::unique::unique_id());
        load.set_retries(true);
        Loader {
            repacker: Repacker::new(&map, input),
            map,
            load,
            queue: Queue::default(),
            input,
            rows_pushed: 0,
            has_outage: false,
            occurrences: Occurrences::default(),
            pace_listener: None,
        }
    }

    /// Resolves to a warning as soon as retries have slowed the load to single rows, or to `None` when the
    /// loader is dropped. The [report](Self::report) has that warning too.
    pub fn pace_warning(&mut self) -> impl Future<Output = Option<&'static str>> + use<> {
        let (listener, warning) = oneshot::channel();
        self.pace_listener = Some(listener);
        async { warning.await.ok() }
    }

    /// Loads all rows. An `Err` in the input stands for a malformed row. If the plan allows, it reads the
    /// next rows while others are in flight.
    ///
    /// # Errors
    /// `invalid` if a malformed row ends the load, which happens before anything is sent. The call also fails
    /// if a scan fails.
    pub async fn run(self, rows: &mut (dyn Iterator<Item = Packed> + Send)) -> Result<Loaded> {
        self.run_with_progress(rows, &mut |_| {}).await
    }

    /// Like [`run`](Self::run). Whenever rows have got their final answers, it calls `on_answered` with their
    /// number.
    ///
    /// # Errors
    /// As for `run`.
    pub async fn run_with_progress(
        mut self,
        rows: &mut (dyn Iterator<Item = Packed> + Send),
        on_answered: &mut (dyn FnMut(usize) + Send),
    ) -> Result<Loaded> {
        let mut results = Vec::with_capacity(rows.size_hint().0);
        let mut part = read_part(rows).await;
        while !part.is_empty() {
            self.push_all(part, &mut results)?;
            part = if self.load.plan().needs_whole_input() {
                read_part(rows).await
            } else {
                let (sent, next) = tokio::join!(self.send_all(&mut results, on_answered), read_part(rows));
                sent.map(|()| next)?
            };
        }

        self.close();
        self.send_all(&mut results, on_answered).await?;
        Ok(Loaded { results, report: self.report().await })
    }

    /// Puts the rows whose positions satisfy `is_due`, without a report, and without retries beyond those of
    /// the session. The other rows only count as occurrences, and their results are placeholders.
    pub(super) async fn put_once(
        mut self,
        rows: Vec<Packed>,
        is_due: impl Fn(usize) -> bool,
    ) -> Result<Vec<Result<Put>>> {
        let mut results = Vec::with_capacity(rows.len());
        self.load.set_retries(false);
        self.repacker = Repacker::default();
        self.push_all(rows, &mut results)?;
        self.queue.pushed.retain(|entry| is_due(entry.position as usize));
        self.send_all(&mut results, &mut |_| {}).await?;
        Ok(results.into_iter().map(|result| result?.applied()).collect())
    }

    /// Adds a result for each row: its error, or a placeholder until it is answered.
    fn push_all(&mut self, rows: Vec<Packed>, results: &mut Vec<Result<RowOutcome<Put>>>) -> Result<()> {
        for (position, row) in (results.len() as u64..).zip(rows) {
            let error = match row.map_err(Fault::Row).and_then(|(key, value)| self.push(position, key, value))
            {
                Ok(()) => Error::internal("the row has no answer"),
                Err(fault) => {
                    self.reject(fault).map_err(|error| error.within(format_args!("position {position}")))?
                }
            };
            results.push(Err(error));
        }
        Ok(())
    }

    async fn send_all(
        &mut self,
        results: &mut [Result<RowOutcome<Put>>],
        on_answered: &mut (dyn FnMut(usize) + Send),
    ) -> Result<()> {
        while let Some(answers) = self.send().await? {
            on_answered(answers.len());
            for answer in answers {
                results[answer.position as usize] = answer.result;
            }
        }
        Ok(())
    }

    /// Checks and queues a row. Pass a fault on to [`reject`](Self::reject).
    pub fn push(&mut self, position: u64, key: Key, value: LoadValue) -> std::result::Result<(), Fault> {
        let mode = self.load.plan().mode();
        if mode.takes_patches() != matches!(value, LoadValue::Patch(_)) {
            return Err(Fault::Input(Error::invalid(
                "`LoadMode::Update` and `LoadMode::Correction` take patches, the other modes whole rows",
            )));
        }

        let corrects = mode == LoadMode::Correction;
        let mode = if mode == LoadMode::History { PutMode::History } else { PutMode::Always }.into();
        // `admit` checks the row, and may return a copy with the times of its labels filled in.
        let verb = match (self.load.admit(&key, value.packed())?, value) {
            (dated, LoadValue::Row(row)) => {
                Verb::Put(v1::PutOp { value: dated.map_or(row, Bytes::from), mode, ..Default::default() })
            }
            (_, LoadValue::Patch(patch)) => Patch { corrects, ..patch }.into(),
        };

        let occurrence = self.count_occurrence(&key, &verb);
        self.queue.pushed.push_back(Entry { position, key, verb, occurrence });
        self.rows_pushed += 1;
        Ok(())
    }

    /// Whether the load is a bulk call. That of a file or a stream always is. Rows from memory may be the live
    /// requests of an application, so they are judged by their number, over all parts.
    fn is_bulk(&self) -> bool {
        !matches!(self.input, LoadInput::Rows) || is_bulk_call(self.rows_pushed)
    }

    /// Counts a write, and returns the number of earlier ones to the same row; 0 without an idempotency key.
    fn count_occurrence(&mut self, key: &Key, verb: &Verb) -> u32 {
        if !self.map.has_idempotency_key() {
            return 0;
        }

        // A put's key may take its affinity from the row. A row whose key cannot be completed is rejected
        // when it is encoded.
        let whole = match (verb, &self.map.description().schema) {
            (Verb::Put(put), Some(schema)) if schema.affinity().is_some() => {
                RowRef::trusted(schema, &put.value).ok().and_then(|row| with_affinity(key.clone(), row).ok())
            }
            _ => None,
        };
        self.occurrences.count(whole.as_ref().unwrap_or(key))
    }

    /// Counts a row that could not be read or pushed. Returns its error: as `Ok` if the load skips it, as
    /// `Err` if the load must end.
    pub fn reject(&mut self, fault: Fault) -> Result<Error> {
        self.load.reject(fault)
    }

    /// Marks the end of the input, which releases the held updates.
    pub fn close(&mut self) {
        self.queue.is_closed = true;
    }

    /// Sends a part of the queued rows, and returns the final answers in any order; `None` if it needs more
    /// rows or is done.
    ///
    /// # Errors
    /// If the scan fails, the updates that are held have no answer yet.
    pub async fn send(&mut self) -> Result<Option<Vec<LoadAnswer>>> {
        let affinity = self.map.description().schema.as_ref().and_then(|schema| schema.affinity());
        let Some(step) = self.queue.next(affinity.is_some()) else { return Ok(None) };

        let mut part = Vec::new();
        let mut answers = Vec::new();
        let may_hold = matches!(step, Step::Send(_));
        match step {
            Step::Send(entries) => part = entries,
            Step::Scan(mut lookup) => {
                self.map.find_keys(&mut lookup).await?;
                self.queue.lookup = Some(lookup);
            }
            Step::Release(updates) => {
                for (update, found) in updates {
                    match found {
                        Found::One(key) if key == update.key => part.push(update),
                        Found::One(key) => {
                            let occurrence = self.count_occurrence(&key, &update.verb);
                            part.push(Entry { key, occurrence, ..update });
                        }
                        Found::Absent => answers.push(self.record(update, Ok(RowOutcome::Absent))),
                        Found::Ambiguous => answers.push(self.record(update, Ok(RowOutcome::Ambiguous))),
                    }
                }
            }
        }

        answers.reserve(part.len());
        for (put, entry) in self.write(&mut part).await.into_iter().zip(part) {
            let settled = match &put {
                Ok(put) if may_hold => self.queue.settle(entry, put.applied || put.queued),
                _ => Some(entry),
            };
            let result = put.map(|put| match put {
                Put { applied: true, .. } => RowOutcome::Applied(put),
                Put { queued: true, .. } => RowOutcome::Queued,
                _ => RowOutcome::Absent,
            });
            if let Some(entry) = settled {
                answers.push(self.record(entry, result));
            }
        }
        Ok(Some(answers))
    }

    /// Sends batches until each row has its answer.
    async fn write(&mut self, part: &mut [Entry]) -> Vec<Result<Put>> {
        self.load.queue(part.iter().map(|entry| (&entry.key, entry.verb.row())));

        let mut clock = None;
        while let Some((mut batch, ranks)) = self.next_batch(part).await {
            if clock.is_none() {
                clock = self.read_clock(&batch, part).await;
            }
            if let Some(clock) = &clock {
                date_batch(&mut batch, clock.now_us());
            }

            for (at, attempt) in batch.iter().enumerate() {
                if let Verb::Put(put) = &mut part[attempt.row].verb {
                    let ranks = ranks.get(at).map_or(&[][..], Vec::as_slice);
                    *put = mem::take(put).with_precedence(attempt.precedence).with_ranks(ranks);
                }
            }

            let permit = self.map.client().ordered_rows().admit(&ranks).await;
            let mut puts = self.attempt(&batch, part).await;
            drop(permit);

            self.load.check_order(&ranks, &puts);
            self.has_outage =
                puts.iter().any(|put| put.as_ref().is_err_and(|error| error.class == Class::Unavailable));

            // An `outdated` row was packed under a former schema. It is sent again if it can be repacked.
            let is_outdated =
                |put: &Result<Put>| put.as_ref().is_err_and(|error| error.class == Class::Outdated);
            if puts.iter().any(is_outdated) && self.repacker.follow(&self.map).await {
                // Rows without an answer are in the next batch again.
                (batch, puts) = batch.into_iter().zip(puts).filter(|(_, put)| !is_outdated(put)).unzip();
            }

            if let Some(backoff) = self.load.answer(batch, puts, fastrand::u64(..)) {
                if let Some(warning) = self.load.pace_warning()
                    && let Some(listener) = self.pace_listener.take()
                {
                    let _ = listener.send(warning);
                }
                tokio::time::sleep(backoff).await;
            }

            // Stop retrying once the client is closed. Its own rejection is `invalid`, which would blame the
            // rows and hide that an earlier attempt may have taken effect.
            if self.map.client().is_closed() {
                self.load.give_up(Error::unavailable("the client was closed during the load"));
            }
        }
        self.load.take_answers()
    }

    /// Reads cluster time, if the rows of a batch need it. A single row takes the time of its partition.
    async fn read_clock(&self, batch: &[Attempt], part: &[Entry]) -> Option<ClusterClock> {
        let [first, _, ..] = batch else { return None };
        if !self.load.plan().needs_batch_times() || self.has_outage {
            return None;
        }
        let row = self.repacker.row(&part[first.row].verb);
        ClusterClock::read(&self.map, self.load.key(first), &row, self.is_bulk()).await
    }

    /// Whether the next batch is ordered. In an outage it is not, because each of these short batches would
    /// wait for the timeout.
    fn takes_ranks(&self) -> bool {
        self.load.plan().has_live_events()
            && !self.has_outage
            && !self.map.description().window_columns.is_empty()
    }

    /// The next rows to send together, with their ranks if they are ordered.
    async fn next_batch(&mut self, part: &[Entry]) -> Option<(Vec<Attempt>, Vec<Vec<BatchRank>>)> {
        let is_ordered = self.takes_ranks();
        let most = if is_ordered { self.map.client().ordered_rows().per_batch } else { BATCH_ROWS };
        let batch = self.load.next_batch(most)?;

        if !is_ordered || batch.len() == 1 {
            return Some((batch, Vec::new()));
        }
        // The rows are ranked as they are sent, because an outdated row would get no rank.
        let packed = Vec::from_iter(batch.iter().map(|attempt| self.repacker.row(&part[attempt.row].verb)));
        let rows =
            Vec::from_iter(batch.iter().zip(&packed).map(|(attempt, row)| (self.load.key(attempt), &**row)));
        let ranks = self.map.ranks(&rows, self.is_bulk()).await;
        Some((batch, ranks))
    }

    /// Sends one batch, and returns the results in its order.
    async fn attempt(&self, batch: &[Attempt], part: &[Entry]) -> Vec<Result<Put>> {
        let verbs = Vec::from_iter(batch.iter().map(|attempt| self.repacker.verb(&part[attempt.row].verb)));
        let mut ops = Vec::with_capacity(batch.len());
        for (attempt, verb) in batch.iter().zip(&verbs) {
            ops.push((self.load.key(attempt), &**verb, part[attempt.row].occurrence));
        }
        self.map.put_answers(self.map.call_each(&ops, self.is_bulk()).await).await
    }

    /// Counts the final result of a row for the report, and turns it into an answer.
    fn record(
        &mut self,
        Entry { position, key, verb, .. }: Entry,
        result: Result<RowOutcome<Put>>,
    ) -> LoadAnswer {
        self.load.record(result.as_ref().map(|outcome| {
            outcome.map(|put| Receipt {
                position,
                row: (&key, verb.row()),
                has_scores: !put.scores.is_empty(),
                unscored: put.unscored.first().map(|unscored| &*unscored.reason),
                too_late: put.too_late,
                overwrote: put.overwrote,
                unordered: put.unordered,
                missed: put.missed,
                has_fallback: put.has_fallback(),
                uncounted: &put.uncounted,
                ignored: &put.ignored,
            })
        }));
        LoadAnswer { position, key, result }
    }

    /// Builds the report. Call it before you start a backfill.
    ///
    /// To produce its warnings, it scans the map if you loaded new rows as history, and reads two rows if you
    /// loaded old labels. That needs the grant `read`. It also warns if a backfill is running.
    pub async fn report(&self) -> LoadReport {
        let found = self.may_have_windows().await;
        self.load.report(&self.map.description().name, found)
    }

    /// Whether stored rows may already have windows that lack the events of this load: a replay is under way,
    /// or the load's check finds such a row. The replay is tested first, so that one which ends meanwhile is
    /// not missed.
    async fn may_have_windows(&self) -> Result<bool> {
        Ok(match self.load.past_events_check() {
            None => false,
            Some(_) if self.map.refresh().await?.is_replaying => true,
            Some(PastEventsCheck::Rows([first, last])) => {
                self.has_windows(first).await? || self.has_windows(last).await?
            }
            Some(PastEventsCheck::Scan(text, parameters)) => {
                self.map.query(Sql { text, parameters }, Some(1)).await?.next().await?.is_some()
            }
        })
    }

    async fn has_windows(&self, key: &Key) -> Result<bool> {
        self.map.get_raw(key).await?.map_or(Ok(false), |row| row.columns().map(PastEventsCheck::has_windows))
    }
}

/// Reads the rows of about one batch. The iterator may pack them, which takes time.
async fn read_part(rows: &mut (dyn Iterator<Item = Packed> + Send)) -> Vec<Packed> {
    let mut part = Vec::new();
    let mut bytes = 0;
    while part.len() < BATCH_ROWS
        && bytes < BATCH_BYTES
        && let Some(row) = rows.next()
    {
        bytes += row.as_ref().map_or(0, |(_, value)| value.packed().len());
        part.push(row);
        if part.len().is_multiple_of(YIELD_ROWS) {
            tokio::task::yield_now().await;
        }
    }
    part
}
