//! PURE: the state of a bulk load, without any I/O. Rows go in; batches and one [`LoadReport`] come out.
//!
//! It has two drivers: the SDK's `Loader`, which also serves the command line and Python, and the service's
//! `Batch` for HTTP and gRPC. A driver
//! 1. passes each row to [`Load::admit`], and each [`Fault`] to [`Load::reject`];
//! 2. [queues](Load::queue) a part of the rows, and sends [batches](Load::next_batch) until each row has its
//!    [answer](Load::answer);
//! 3. [records](Load::record) the outcome of each row;
//! 4. runs the [check for past events](Load::past_events_check), and gets the [report](Load::report).
//!
//! Many rows are *events* of an entity, such as the payments of a card. The grid keeps *windows*, aggregates
//! over each entity's earlier events, so the load must write them in order. Old rows can be loaded as
//! *history*, which a later *replay* gives its windows and scores. A *label* is a column whose value becomes
//! known after the row was scored.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

mod bulk;
mod pace;
mod past_events;
mod plan;
mod ranks;
mod report;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, time::Duration};

pub use bulk::{Attempt, date_batch};
use bulk::{BulkWrite, Sequencer};
use embergrid_types::{BatchRank, Class, Error, Key, Result};
use pace::Pace;
pub use pace::{BATCH_BYTES, BATCH_ROWS};
pub use past_events::PastEventsCheck;
pub use plan::{LoadMode, LoadOptions, LoadPlan, LoadTarget};
pub use ranks::{ORDERED_ROWS, admissible_row, assign_ranks};
pub use report::LoadReport;

use crate::row::{EmptyKeys, event_order, ignored_warning, uncounted_warning};

const UNORDERED_WARNING: &str = "some rows were written out of order, as in a failover or under overload: \
                                 their context windows may lack earlier rows of this load";

/// The kind of input that a load's rows come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadInput {
    /// Rows in memory, at positions from 0. The load checks their keys, and sorts them.
    Rows,
    /// The lines of a file, which may be larger than memory. Its reader checks their keys, and sorts them
    /// [as planned](LoadPlan::order).
    File,
    /// Lines that can be read only once, and are not sorted.
    Stream,
}

/// A defect of a load's input.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// Only this row is malformed; it may be skipped.
    Row(Error),
    /// More than one row is affected. Skipping the row would silently lose others, or score them wrongly.
    Input(Error),
}

impl Fault {
    /// Names the line of a file in the error.
    #[must_use]
    pub fn at_line(self, number: u64) -> Self {
        let within = |error: Error| error.within(format_args!("line {number}"));
        match self {
            Fault::Row(error) => Fault::Row(within(error)),
            Fault::Input(error) => Fault::Input(within(error)),
        }
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Fault::Row(error)
    }
}

impl From<Fault> for Error {
    fn from((Fault::Row(error) | Fault::Input(error)): Fault) -> Self {
        error
    }
}

/// The outcome of a row that has no error. `T` is the reply to its write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowOutcome<T> {
    /// The row was stored, or the update was applied.
    Applied(T),
    /// The update is queued until its row has been recalled from the map's archive.
    Queued,
    /// No row has the update's key, and none was created; or the condition of a put was not met.
    Absent,
    /// The update's key lacks its affinity, and several rows have its id. None was changed.
    Ambiguous,
}

impl<T> RowOutcome<T> {
    /// The reply. An absent row is `not_found`, an ambiguous key a `conflict`, and a queued update `queued`.
    pub fn applied(self) -> Result<T> {
        match self {
            RowOutcome::Applied(reply) => Ok(reply),
            RowOutcome::Queued => Err(Error::new(Class::Queued, "the update waits for its archived row")),
            RowOutcome::Absent => Err(Error::not_found("no row has the key")),
            RowOutcome::Ambiguous => Err(Error::conflict("several rows have the key")),
        }
    }

    /// Converts the reply.
    pub fn map<'a, U>(&'a self, convert: impl FnOnce(&'a T) -> U) -> RowOutcome<U> {
        match self {
            RowOutcome::Applied(reply) => RowOutcome::Applied(convert(reply)),
            RowOutcome::Queued => RowOutcome::Queued,
            RowOutcome::Absent => RowOutcome::Absent,
            RowOutcome::Ambiguous => RowOutcome::Ambiguous,
        }
    }
}

/// A row that was written, and the parts of its reply that the [`LoadReport`] counts.
#[derive(Debug)]
pub struct Receipt<'a> {
    /// The row's line or position.
    pub position: u64,
    /// Its key, and its packed values as they were sent.
    pub row: (&'a Key, &'a [u8]),
    /// Whether any binding, which ties a model to the map, has scored it.
    pub has_scores: bool,
    /// The reason for its first null score.
    pub unscored: Option<&'a str>,
    /// Whether it was too late to get rolling features.
    pub too_late: bool,
    /// Whether it was a put of an event that was stored already.
    pub overwrote: bool,
    /// Whether it stopped waiting for the earlier rows of its batch that share a window state with it.
    pub unordered: bool,
    /// Whether a part of its context, the values that a write reads from other partitions, could not be read.
    pub missed: bool,
    /// Whether a decision rule could not be evaluated, so that the row got the fallback outcome.
    pub has_fallback: bool,
    /// The columns that it has corrected after a window counted them.
    pub uncounted: &'a [String],
    /// The columns that keep their stored values, because the row's labels outdate or contradict the write.
    pub ignored: &'a [String],
}

const CRAWLING_WARNING: &str = "even single rows miss the deadline of a binding and are sent again, which \
    slows the load; raise `deadline_ms`, or load with the binding's `mode` set to `async`";

/// A load in progress. `T` is the reply to a write.
#[derive(Debug)]
pub struct Load<T> {
    plan: LoadPlan,
    input: LoadInput,
    empty_keys: EmptyKeys,
    has_admitted: bool,
    write: BulkWrite<T>,
    pace: Pace,
    counts: LoadReport,
    /// Whether a row was rejected for good. A transient error leaves no gap, because its entity's later rows
    /// are withheld too.
    has_gaps: bool,
    /// Whether the windows of a row may lack an earlier row of the load (protocol rule 93).
    is_unordered: bool,
    /// The position and the reason of the unscored row that comes first in the input.
    first_unscored: Option<(u64, String)>,
    /// The columns that any [`Receipt::uncounted`] has named.
    uncounted: BTreeSet<String>,
    /// The columns that any [`Receipt::ignored`] has named.
    ignored: BTreeSet<String>,
}

impl<T> Load<T> {
    /// A load without retries. `seed` must be random: it keeps the sequence tokens of different loads apart.
    pub fn new(plan: LoadPlan, input: LoadInput, seed: u64) -> Self {
        Load {
            input,
            empty_keys: EmptyKeys::default(),
            has_admitted: false,
            write: BulkWrite::new(plan.order().map(|_| Sequencer::new(seed))),
            pace: Pace::new(),
            counts: LoadReport { needs_replay: plan.needs_replay, ..LoadReport::default() },
            has_gaps: false,
            is_unordered: false,
            first_unscored: None,
            uncounted: BTreeSet::new(),
            ignored: BTreeSet::new(),
            plan,
        }
    }

    /// Sets whether rows that miss their deadline or meet an overloaded node are sent again.
    pub fn set_retries(&mut self, retries: bool) {
        self.pace.retries = retries;
    }

    /// The load's plan.
    pub fn plan(&self) -> &LoadPlan {
        &self.plan
    }

    /// Checks and counts a packed row. If it has true labels without a time, and the plan supplies those
    /// times, returns the completed row to send instead.
    ///
    /// # Errors
    /// A wrong time is a fault of the input: skipping such rows would drop just the true labels, or just the
    /// old rows.
    pub fn admit(&mut self, key: &Key, row: &[u8]) -> std::result::Result<Option<Vec<u8>>, Fault> {
        if self.input == LoadInput::Rows {
            self.empty_keys.check(key)?;
        }

        let checked = match self.input {
            LoadInput::Rows | LoadInput::File => self.plan.check_times(row),
            LoadInput::Stream if self.has_admitted => Ok(()),
            LoadInput::Stream => self.plan.check_age(row),
        };
        let dated = checked.and_then(|()| self.plan.date_labels(row)).map_err(Fault::Input)?;

        self.has_admitted = true;
        self.counts.read += 1;
        Ok(dated)
    }

    /// Counts a row that could not be read or admitted. Returns its error: as `Ok` if the load skips it, as
    /// `Err` if the load ends.
    pub fn reject(&mut self, fault: Fault) -> Result<Error> {
        self.counts.read += 1;
        match fault {
            Fault::Row(error) if self.plan.skips(&error) => {
                self.record(Err(&error));
                Ok(error)
            }
            fault => {
                self.counts.failed += 1;
                Err(fault.into())
            }
        }
    }

    /// Begins to write a part of the admitted rows, after the [answers](Self::take_answers) of the previous
    /// part were taken.
    pub fn queue<'a>(&mut self, rows: impl ExactSizeIterator<Item = (&'a Key, &'a [u8])>) {
        let count = rows.len();
        let mut bytes = 0;
        let rows = rows.inspect(|(_, row)| bytes += row.len());

        let (keys, sorted) = match self.plan.order() {
            Some(order) => {
                let events = Vec::from_iter(rows.map(|(key, row)| order.sort_key(key, row)));
                let sorted = (self.input == LoadInput::Rows).then(|| event_order(&events));
                (events.into_iter().map(|event| event.key).collect(), sorted)
            }
            None => (rows.map(|(key, _)| key.clone()).collect(), None),
        };

        self.write.begin(keys, sorted.unwrap_or_else(|| (0..count).collect()));
        self.pace.fit(bytes / count.max(1));
    }

    /// The key of a queued row. For an event, it is completed with the affinity from the row.
    pub fn key(&self, attempt: &Attempt) -> &Key {
        &self.write.keys[attempt.row]
    }

    /// The next rows to send together, at most `most`; none once all queued rows have their answers.
    pub fn next_batch(&mut self, most: usize) -> Option<Vec<Attempt>> {
        self.write.next_batch(most.min(self.pace.batch))
    }

    /// Notes for the report whether a row of a batch was written although an earlier row that shares a window
    /// state with it has to be sent again.
    pub fn check_order(&mut self, ranks: &[Vec<BatchRank>], answers: &[Result<T>]) {
        let mut skipped = BTreeSet::new();
        for (ranks, answer) in ranks.iter().zip(answers) {
            let mut windows = ranks.iter().map(|batch_rank| batch_rank.window);
            match answer {
                Ok(_) => self.is_unordered |= windows.any(|window| skipped.contains(&window)),
                Err(error) if error.is_transient() || error.class == Class::Conflict => {
                    skipped.extend(windows)
                }
                Err(_) => {}
            }
        }
    }

    /// Takes the answers to a batch, in its order. If rows are retried, returns the backoff, with jitter from
    /// `random`.
    pub fn answer(&mut self, batch: Vec<Attempt>, answers: Vec<Result<T>>, random: u64) -> Option<Duration> {
        self.pace.answer(&mut self.write, batch, answers, random)
    }

    /// The warning that retries have slowed the load to single rows; none unless they have.
    pub fn pace_warning(&self) -> Option<&'static str> {
        self.pace.is_crawling().then_some(CRAWLING_WARNING)
    }

    /// Answers the open rows, and all later ones, with this error.
    pub fn give_up(&mut self, error: Error) {
        self.write.give_up(error);
    }

    /// The final answers to the queued rows, in the order in which they were given.
    pub fn take_answers(&mut self) -> Vec<Result<T>> {
        self.write.finish()
    }

    /// Counts the outcome of an admitted row.
    pub fn record(&mut self, outcome: std::result::Result<RowOutcome<Receipt<'_>>, &Error>) {
        self.has_gaps |= outcome.as_ref().is_err_and(|error| !error.is_transient());
        match outcome {
            Ok(RowOutcome::Applied(receipt)) => self.acknowledge(&receipt),
            Ok(RowOutcome::Queued) => self.counts.queued += 1,
            Ok(RowOutcome::Absent) if self.plan.mode().takes_patches() => self.counts.absent += 1,
            Ok(RowOutcome::Ambiguous) => self.counts.ambiguous += 1,
            Err(error) if !self.plan.skips(error) => self.counts.failed += 1,
            Ok(RowOutcome::Absent) | Err(_) => self.counts.skipped += 1,
        }
    }

    fn acknowledge(&mut self, receipt: &Receipt<'_>) {
        let counts = &mut self.counts;
        let (key, row) = receipt.row;
        counts.acknowledged += 1;
        counts.scored += u64::from(receipt.has_scores && receipt.unscored.is_none());
        counts.late += u64::from(receipt.too_late);
        counts.existed += u64::from(receipt.overwrote);
        self.is_unordered |= receipt.unordered;
        counts.missed += u64::from(receipt.missed);
        counts.fallbacks += u64::from(receipt.has_fallback);

        // If a replay follows, it computes the scores, so a null score is not reported.
        if let Some(reason) = receipt.unscored
            && !counts.needs_replay
        {
            counts.unscored += 1;
            if self.first_unscored.as_ref().is_none_or(|(first, _)| receipt.position < *first) {
                let (position, text) = self.first_unscored.get_or_insert_default();
                *position = receipt.position;
                reason.clone_into(text);
            }
        }

        counts.needs_rebuild |= !receipt.uncounted.is_empty();
        self.uncounted.extend(receipt.uncounted.iter().cloned());
        self.ignored.extend(receipt.ignored.iter().cloned());
        self.plan.past.record(key, row, !receipt.overwrote);
    }

    /// The reads that tell whether replayed or served rows may lack the written events; none if no past event
    /// was written.
    pub fn past_events_check(&self) -> Option<PastEventsCheck<'_>> {
        self.plan.past.check()
    }

    /// The report of the load into `map`. `found` is true if a replay is under way, or if the
    /// [check for past events](Self::past_events_check) has found a row.
    pub fn report(&self, map: &str, found: Result<bool>) -> LoadReport {
        let place = if self.input == LoadInput::Rows { "position" } else { "line" };
        let unscored_reason =
            self.first_unscored.as_ref().map(|(at, reason)| format!("{place} {at}: {reason}"));

        let uncounted = self.uncounted.iter().map(|column| uncounted_warning(column));
        let ignored = self.ignored.iter().map(|column| ignored_warning(column));
        let unordered = self.is_unordered.then(|| UNORDERED_WARNING.to_owned());
        let crawling = self.pace_warning().map(str::to_owned);
        let past = self.plan.past.warning(map, found);
        let warnings = uncounted.chain(ignored).chain(unordered).chain(crawling).chain(past).collect();

        LoadReport { unscored_reason, warnings, ..self.counts.clone() }.conclude(
            map,
            &self.plan,
            self.has_gaps,
        )
    }
}
