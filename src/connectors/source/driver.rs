//! The task that sends the records of a source to their partitions.
//!
//! The decisions are made by a [`SourceReader`], a state machine without I/O: it queues records by partition,
//! forms batches, and retries them. The writers of the source's splits (its files or topic partitions) push
//! records into it. [`Driver::run`] does the I/O: it sends the batches to the nodes of their primaries, and
//! hands the replies back.
//!
//! Each partition stores a *watermark* for each split, the last offset that it has applied, and the source
//! resumes from the least one.
//!
//! A record that cannot be decoded, or that its partition rejects, becomes a *dead letter*, a row in a map of
//! its own. The driver stores those too. Writers wait while too many bytes of records or letters are
//! uncommitted, which is the source's backpressure.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use embergrid_api::resource::source::Order;
use embergrid_base::row::{RowRef, to_json};
use embergrid_catalog::Source;
use embergrid_core::{
    ingest::{DeadLetter, Place, Progress, Rejected, SourceReader},
    partition::{BatchReply, MapView, RecordOp, SourceBatch, redact_error},
};
use embergrid_node::runtime::Grid;
use embergrid_types::{Error, NodeId, Offset, PartitionId, Result, SplitId, codec};
use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::FuturesUnordered,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    calls::{self, Batches},
    context::Original,
    rate::RateLimit,
};
use crate::{
    dead_letters::DeadLetters,
    decode::FieldWatch,
    definition::SourceDefinition,
    fault::{Fallible, Fault},
    status::TaskStatus,
};

/// A source stops reading while its uncommitted records have so many bytes. Its client's buffers may take
/// twice that, and the rest of its 16 MiB is for the batches in flight.
const BUFFER_BYTES: usize = 4 << 20;
/// The same for its uncommitted dead letters.
const LETTER_BYTES: usize = 256 << 10;
/// The most calls in flight. They share the streams to a peer with the cluster's own calls.
const MAX_CALLS: usize = 12;

type Replies = Vec<(PartitionId, Result<BatchReply>)>;

/// The state that the writers of a source's splits share with the task that sends their records.
pub(super) struct Driver {
    pub(super) source: Arc<Source>,
    /// Tracks which of the mapped fields have appeared in records.
    pub(super) watch: Arc<FieldWatch>,
    pub(super) grid: Grid,
    pub(super) state: Mutex<State>,
    /// Wakes the sending task.
    pub(super) pushed: Notify,
    /// Wakes the writers when records or letters are committed.
    pub(super) committed: Notify,
    pub(super) status: Arc<TaskStatus>,
    /// Whether the status samples the splits in which each entity (such as a card) appears. If splits are
    /// read side by side without a merge, the events of an entity that is in several of them may arrive out
    /// of order.
    pub(super) samples_entities: bool,
    pub(super) map: Arc<MapView>,
    dead_letters: DeadLetters,
}

/// The mutable part of a [`Driver`].
pub(super) struct State {
    pub(super) reader: SourceReader<Original>,
    pub(super) rate: Option<RateLimit>,
    /// The names of the open splits, for dead letters.
    pub(super) names: BTreeMap<SplitId, String>,
    /// Whether the minor part of an offset is a checksum, which tells a user nothing.
    hides_minor: bool,
    /// The letters that are yet to be stored.
    letters: Vec<(SplitId, Offset, DeadLetter)>,
    /// The bytes of the letters that are not committed.
    letter_bytes: usize,
    /// Set once the map of dead letters is full. The source then takes no further record. It fails only when
    /// the watermarks have passed the records that it has taken. Otherwise it would meet the same ones after
    /// every resume.
    failure: Option<Error>,
}

impl State {
    /// Whether a writer may queue another record.
    pub(super) fn has_capacity(&self) -> bool {
        self.reader.bytes() < BUFFER_BYTES && self.letter_bytes < LETTER_BYTES && self.failure.is_none()
    }

    /// The failure, once all records and letters are committed.
    fn due_failure(&self) -> Option<Error> {
        let is_drained = self.reader.bytes() + self.letter_bytes == 0;
        if is_drained { self.failure.clone() } else { None }
    }

    /// Queues a dead letter, which the sending task then stores.
    pub(super) fn add_letter(
        &mut self,
        id: String,
        split: SplitId,
        offset: Offset,
        error: &Error,
        Original { record, context }: &Original,
        is_reread: bool,
    ) {
        let letter = DeadLetter {
            id,
            split: self.names.get(&split).cloned().unwrap_or_default(),
            offset: if self.hides_minor { offset.major.to_string() } else { offset.to_string() },
            error: error.to_string(),
            record: record.clone(),
            place: Place { split: split.0, offset },
            is_reread,
            context: codec::encode(context).unwrap_or_default(),
        };
        self.letter_bytes += letter_size(&letter);
        self.letters.push((split, offset, letter));
    }
}

fn letter_size(letter: &DeadLetter) -> usize {
    2 * size_of::<DeadLetter>() + letter.size()
}

impl Driver {
    pub(super) fn new(
        grid: &Grid,
        definition: &SourceDefinition,
        rate: Option<RateLimit>,
        dead_letters: DeadLetters,
        status: &Arc<TaskStatus>,
    ) -> Self {
        let reader = SourceReader::new(
            definition.entry.connector.resource_version,
            grid.partition_count(),
            fastrand::u64(..),
        );
        Driver {
            source: definition.entry.clone(),
            watch: definition.watch.clone(),
            grid: grid.clone(),
            state: Mutex::new(State {
                reader,
                rate,
                names: BTreeMap::new(),
                hides_minor: definition.entry.spec.path.is_some(),
                letters: Vec::new(),
                letter_bytes: 0,
                failure: None,
            }),
            pushed: Notify::new(),
            committed: Notify::new(),
            status: status.clone(),
            samples_entities: definition.connection.spreads_splits()
                && definition.map.rolling.is_some()
                && definition.entry.spec.order == Order::Split,
            map: definition.map.clone(),
            dead_letters,
        }
    }

    /// Sends batches and stores dead letters until the source has to stop. Returns `Ok` if a partition has
    /// lost records: the source then starts again, and a new reader sends them again.
    pub(super) async fn run(self: Arc<Self>) -> Fallible<()> {
        let mut calls: FuturesUnordered<BoxFuture<'static, Replies>> = FuturesUnordered::new();
        let mut storing = None;
        let mut catch_up_us = self.grid.mono_us() + SourceReader::CATCH_UP_US;
        let mut failure = None;
        loop {
            let now_us = self.grid.mono_us();

            // A partition that gets no records would keep an old watermark, so the reader regularly sends it
            // a batch that only advances the watermark. That is also done at once before the source fails.
            if failure.is_none()
                && let Some(due) = self.state.lock().due_failure()
            {
                failure = Some(due);
                catch_up_us = now_us;
            }
            if catch_up_us <= now_us {
                self.state.lock().reader.catch_up(now_us);
                catch_up_us = now_us + SourceReader::CATCH_UP_US;
            }

            while calls.len() < MAX_CALLS {
                let round = self.next_round(now_us);
                if round.is_empty() {
                    break;
                }
                for (node, batches) in round {
                    calls.push(calls::ingest(self.grid.clone(), node, batches).boxed());
                }
            }
            if storing.is_none() {
                storing = self.store_letters();
            }

            // While no further call may start, waking up for a retry would only spin.
            let retry_us =
                if calls.len() < MAX_CALLS { self.state.lock().reader.next_deadline_us() } else { None };
            let is_idle = calls.is_empty() && retry_us.is_none();
            if is_idle && let Some(failure) = failure.take() {
                return Err(Fault::Fatal(failure));
            }

            let wake_us = retry_us.map_or(catch_up_us, |retry_us| retry_us.min(catch_up_us));
            tokio::select! {
                Some(replies) = calls.next() => {
                    if !self.handle_replies(replies) {
                        return Ok(());
                    }
                }
                Some(stored) = OptionFuture::from(storing.as_mut()) => {
                    storing = None;
                    stored?;
                }
                () = self.pushed.notified() => continue,
                () = self.grid.sleep_until(wake_us) => continue,
            }
            self.committed.notify_waiters();
        }
    }

    /// Takes the next batches from the reader, up to the limits of one round, and groups them by the node of
    /// their primary. Each group becomes one call.
    fn next_round(&self, now_us: u64) -> BTreeMap<Option<NodeId>, Batches> {
        let primaries = self.grid.primaries();
        let mut state = self.state.lock();
        state.reader.set_time(self.grid.now());

        let mut round = BTreeMap::<_, Batches>::new();
        let mut records = 0;
        let mut bytes = 0;
        while records < SourceReader::ROUND_RECORDS
            && bytes < SourceReader::ROUND_BYTES
            && let Some((partition, batch)) = state.reader.next_batch(now_us)
        {
            records += batch_weight(&batch);
            bytes += batch_size(&batch);
            round.entry(primaries.node(partition)).or_default().push((partition, batch));
        }
        round
    }

    /// Whether another source of the map lists a column in its `set`, the columns that it updates.
    fn is_set_by_another(&self, column: usize) -> bool {
        let catalog = self.grid.catalog();
        let map = &self.map.map;
        let others = catalog
            .sources()
            .values()
            .filter(|other| other.connector.map == map.id && other.connector.id != self.source.connector.id);
        let mut names = others.flat_map(|other| other.spec.set.iter().flatten());
        map.schema().is_some_and(|schema| names.any(|name| schema.column(name) == Some(column)))
    }

    /// Adds what the partitions report about the records to the source's status.
    fn count_effects(&self, replies: &Replies) {
        self.status.update(|observed| {
            // Records may well lack the field of a column that another source sets, so that gives no warning.
            observed.watch.excuse(|column| self.is_set_by_another(column));
            for (_, reply) in replies {
                let Ok(BatchReply::Taken { too_late, counts, .. }) = reply else { continue };
                observed.has_too_late_event |= too_late;
                observed.late += u64::from(counts.late);
                observed.repeats += u64::from(counts.redelivered);
                observed.has_skipped_row |= counts.skipped > 0;
                observed.has_untraced_update |= counts.untraced > 0;
                observed.removals += u64::from(counts.removals + counts.replacements);
                observed.unmatched += u64::from(counts.unmatched);
                observed.queued += u64::from(counts.queued);
                observed.overwrites += u64::from(counts.overwrites);
                observed.differing += u64::from(counts.differing);
                if let Some(column) = counts.undated_label {
                    observed.note_undated_label(&self.map.map, usize::from(column));
                }
                if let Some(column) = counts.differing_column {
                    observed.note_differing_column(&self.map.map, usize::from(column));
                }
            }
        });
    }

    /// Passes the replies of one call to the reader, and makes dead letters of rejected records. Returns
    /// false if there is a gap: a partition has lost records that it had applied.
    fn handle_replies(&self, replies: Replies) -> bool {
        let now_us = self.grid.mono_us();
        let mut state = self.state.lock();
        self.count_effects(&replies);

        let mut applied = 0;
        let mut repeated = 0;
        let mut failure = None;
        for (partition, reply) in replies {
            match state.reader.handle_reply(partition, reply, now_us, fastrand::u64(..)) {
                Progress::Committed { records, repeats } => {
                    applied += records;
                    repeated += repeats;
                }
                Progress::Retrying(error) => failure = Some(error),
                Progress::Rejected(rejected) => {
                    let split = rejected.record.split;
                    let offset = rejected.record.offset;
                    let id =
                        DeadLetter::id_of_rejected(split, offset, partition, self.grid.partition_count());
                    // Dead letters can be read without permission to read the source's map, so the error is
                    // redacted.
                    let error = redact_error(rejected.error.clone());
                    let original =
                        Original { record: self.shown(&rejected), context: rejected.payload.context };
                    state.add_letter(id, split, offset, &error, &original, false);
                }
                Progress::Gap => return false,
            }
        }

        self.status.update(|observed| {
            observed.records += u64::from(applied);
            observed.repeats += u64::from(repeated);
            // The status shows the latest error for as long as the reader is stalled.
            if failure.is_some() || observed.stall.is_some() {
                let latest = failure.or(observed.stall.take());
                observed.stall = if state.reader.is_stalled() { latest } else { None };
            }
        });
        true
    }

    /// The `record` of a rejected record's dead letter: its original bytes if a retry needs them, and
    /// otherwise its key and row as JSON.
    fn shown(&self, Rejected { record, payload, .. }: &Rejected<Original>) -> Bytes {
        if payload.context.needs_record() {
            return payload.record.clone();
        }

        let packed = match &record.op {
            RecordOp::Update(patch) => &patch.values[..],
            other => other.row().map_or(&[][..], |row| &row[..]),
        };
        let row = self.map.map.schema().and_then(|schema| RowRef::trusted(schema, packed).ok());
        let mut members = row.map(to_json).unwrap_or_default();
        members.retain(|_, value| !value.is_null());

        let key_name = self.map.map.key_name.as_deref().unwrap_or("__key");
        members.insert(key_name.to_owned(), serde_json::to_value(record.key.payload()).unwrap_or_default());
        serde_json::Value::Object(members).to_string().into()
    }

    /// Takes the queued dead letters, and returns a future that stores them. Returns `None` if there are
    /// none.
    fn store_letters(&self) -> Option<BoxFuture<'_, Fallible<()>>> {
        let queued = std::mem::take(&mut self.state.lock().letters);
        if queued.is_empty() {
            return None;
        }
        let bytes: usize = queued.iter().map(|(.., letter)| letter_size(letter)).sum();
        let (records, letters): (Vec<_>, Vec<_>) =
            queued.into_iter().map(|(split, offset, letter)| ((split, offset), letter)).unzip();

        Some(Box::pin(async move {
            // The letters are stored even if their map is full, so that the watermarks can pass their
            // records.
            let rejection = self.dead_letters.rejection().await?;
            self.dead_letters.put(letters).await?;

            let mut state = self.state.lock();
            if state.failure.is_none() {
                state.failure = rejection;
            }
            for (split, offset) in records {
                state.reader.letter_stored(split, offset);
            }
            state.letter_bytes -= bytes;
            Ok(())
        }))
    }
}

/// The share of a round that a batch takes, in records.
///
/// A sweep makes its partition scan for the rows that the upstream table no longer has. It fills its round,
/// so that few partitions scan at the same time.
fn batch_weight(batch: &SourceBatch) -> usize {
    let sweeps = batch.records.iter().any(|record| matches!(record.op, RecordOp::Sweep));
    if sweeps { SourceReader::ROUND_RECORDS } else { batch.records.len() }
}

fn batch_size(batch: &SourceBatch) -> usize {
    let record_bytes: usize =
        batch.records.iter().map(|record| record.key.packed().len() + record.op.size()).sum();
    size_of_val(&*batch.ranges) + record_bytes
}
