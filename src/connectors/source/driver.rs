//! Drives a [`SourceReader`]: sends its batches, and stores its dead letters.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use embergrid_api::resource::source::Order;
use embergrid_base::row::{RowRef, to_json};
use embergrid_catalog::Source;
use embergrid_core::{
    ingest::{DeadLetter, Place, Progress, Refused, SourceReader},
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
    pub(super) watch: Arc<FieldWatch>,
    pub(super) grid: Grid,
    pub(super) state: Mutex<State>,
    /// Wakes the sending task.
    pub(super) pushed: Notify,
    /// Wakes the writers when records or letters are committed.
    pub(super) committed: Notify,
    pub(super) status: Arc<TaskStatus>,
    /// Whether splits are read side by side into a map whose events have an order.
    pub(super) samples_entities: bool,
    pub(super) map: Arc<MapView>,
    dead_letters: DeadLetters,
}

pub(super) struct State {
    pub(super) reader: SourceReader<Original>,
    pub(super) rate: Option<RateLimit>,
    pub(super) names: BTreeMap<SplitId, String>,
    /// Whether the minor part of an offset is a checksum, which tells a user nothing.
    hides_minor: bool,
    /// The letters that are yet to be stored.
    letters: Vec<(SplitId, Offset, DeadLetter)>,
    /// The bytes of the letters that are not committed.
    letter_bytes: usize,
    /// Set once the map of dead letters is full. The source takes no further record, and fails when the
    /// watermarks have passed those that it has: else it would meet the same ones after every resume.
    failure: Option<Error>,
}

impl State {
    /// Whether a writer may queue another record.
    pub(super) fn has_capacity(&self) -> bool {
        self.reader.bytes() < BUFFER_BYTES && self.letter_bytes < LETTER_BYTES && self.failure.is_none()
    }

    /// The failure, once all records and letters are committed.
    fn due_failure(&self) -> Option<Error> {
        self.failure.clone().filter(|_| self.reader.bytes() + self.letter_bytes == 0)
    }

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

    /// Returns `Ok` if a partition has lost records, which a new reader sends again.
    pub(super) async fn run(self: Arc<Self>) -> Fallible<()> {
        let mut calls: FuturesUnordered<BoxFuture<'static, Replies>> = FuturesUnordered::new();
        let mut storing = None;
        let mut catch_up_us = self.grid.mono_us() + SourceReader::CATCH_UP_US;
        let mut failure = None;
        loop {
            let now_us = self.grid.mono_us();
            if failure.is_none()
                && let Some(due) = self.state.lock().due_failure()
            {
                (failure, catch_up_us) = (Some(due), now_us);
            }
            if catch_up_us <= now_us {
                self.state.lock().reader.catch_up(now_us);
                catch_up_us = now_us + SourceReader::CATCH_UP_US;
            }
            while calls.len() < MAX_CALLS
                && let Some(round) = Some(self.next_round(now_us)).filter(|round| !round.is_empty())
            {
                calls.extend(
                    round
                        .into_iter()
                        .map(|(node, batches)| calls::ingest(self.grid.clone(), node, batches).boxed()),
                );
            }
            storing = storing.or_else(|| self.store_letters());
            let retry_us = self.state.lock().reader.next_deadline_us().filter(|_| calls.len() < MAX_CALLS);
            if let Some(failure) = failure.take_if(|_| calls.is_empty() && retry_us.is_none()) {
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

    /// The next batches, by the node of their primary.
    fn next_round(&self, now_us: u64) -> BTreeMap<Option<NodeId>, Batches> {
        let primaries = self.grid.primaries();
        let mut state = self.state.lock();
        let mut round = BTreeMap::<_, Batches>::new();
        let mut records = 0;
        let mut bytes = 0;
        state.reader.set_time(self.grid.now());
        while records < SourceReader::ROUND_RECORDS
            && bytes < SourceReader::ROUND_BYTES
            && let Some((partition, batch)) = state.reader.next_batch(now_us)
        {
            (records, bytes) = (records + batch_weight(&batch), bytes + batch_size(&batch));
            round.entry(primaries.node(partition)).or_default().push((partition, batch));
        }
        round
    }

    /// Whether another source of the map lists a column in its `set`.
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

    fn count_effects(&self, replies: &Replies) {
        self.status.update(|observed| {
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

    /// Returns false if there is a gap.
    fn handle_replies(&self, replies: Replies) -> bool {
        let now_us = self.grid.mono_us();
        let mut state = self.state.lock();
        let mut applied = 0;
        let mut repeated = 0;
        let mut failure = None;
        self.count_effects(&replies);
        for (partition, reply) in replies {
            match state.reader.handle_reply(partition, reply, now_us, fastrand::u64(..)) {
                Progress::Committed { records, repeats } => {
                    (applied, repeated) = (applied + records, repeated + repeats)
                }
                Progress::Retrying(error) => failure = Some(error),
                Progress::Refused(refused) => {
                    let split = refused.record.split;
                    let offset = refused.record.offset;
                    let id = DeadLetter::id_of_refused(split, offset, partition, self.grid.partition_count());
                    // The readers of dead letters need no grant on the source's map.
                    let error = redact_error(refused.error.clone());
                    let original =
                        Original { record: self.shown(&refused), context: refused.payload.context };
                    state.add_letter(id, split, offset, &error, &original, false);
                }
                Progress::Gap => return false,
            }
        }
        self.status.update(|observed| {
            observed.records += u64::from(applied);
            observed.repeats += u64::from(repeated);
            if failure.is_some() || observed.stall.is_some() {
                observed.stall = failure.or(observed.stall.take()).filter(|_| state.reader.is_stalled());
            }
        });
        true
    }

    /// The record for its letter: its bytes, or else its key and row as JSON.
    fn shown(&self, Refused { record, payload, .. }: &Refused<Original>) -> Bytes {
        if payload.context.needs_record() {
            return payload.record.clone();
        }
        let packed = match &record.op {
            RecordOp::Update(patch) => &patch.values[..],
            other => other.row().map_or(&[][..], |row| &row[..]),
        };
        let mut members = self
            .map
            .map
            .schema()
            .and_then(|schema| RowRef::trusted(schema, packed).ok())
            .map(to_json)
            .unwrap_or_default();
        members.retain(|_, value| !value.is_null());
        let key_name = self.map.map.key_name.as_deref().unwrap_or("__key");
        members.insert(key_name.to_owned(), serde_json::to_value(record.key.payload()).unwrap_or_default());
        serde_json::Value::Object(members).to_string().into()
    }

    /// Stores the letters that have come since the last call, if any.
    fn store_letters(&self) -> Option<BoxFuture<'_, Fallible<()>>> {
        let waiting = std::mem::take(&mut self.state.lock().letters);
        let bytes: usize = waiting.iter().map(|(.., letter)| letter_size(letter)).sum();
        let (records, letters): (Vec<_>, Vec<_>) =
            waiting.into_iter().map(|(split, offset, letter)| ((split, offset), letter)).unzip();
        (!letters.is_empty()).then(|| {
            async move {
                let refusal = self.dead_letters.refusal().await?;
                self.dead_letters.put(letters).await?;
                let mut state = self.state.lock();
                state.failure = state.failure.take().or(refusal);
                records.into_iter().for_each(|(split, offset)| state.reader.letter_stored(split, offset));
                state.letter_bytes -= bytes;
                Ok(())
            }
            .boxed()
        })
    }
}

/// The share of a round that a batch takes, in records. A sweep fills its round, so that few partitions scan
/// in one tick.
fn batch_weight(batch: &SourceBatch) -> usize {
    let sweeps = batch.records.iter().any(|record| matches!(record.op, RecordOp::Sweep));
    if sweeps { SourceReader::ROUND_RECORDS } else { batch.records.len() }
}

fn batch_size(batch: &SourceBatch) -> usize {
    size_of_val(&*batch.ranges)
        + batch.records.iter().map(|record| record.key.packed().len() + record.op.size()).sum::<usize>()
}
