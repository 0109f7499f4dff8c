//! The reader of a source on one node: which records go to which partition, and when (protocol rules 71 to
//! 73).

mod rounds;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use embergrid_base::mutant::Mutant;
use embergrid_types::{Backoff, Error, Key, Now, Offset, PartitionId, Result, SplitId};

pub use self::rounds::RecordEvent;
use self::rounds::Rounds;
use crate::partition::{BatchReply, RecordOp, SourceBatch, SourceRecord, SplitRange, is_refusal};

/// The most records of a batch, and the bytes at which it is full. A primary admits all of them in one step.
const BATCH_RECORDS: usize = 256;
const BATCH_BYTES: usize = 128 << 10;
/// A partition with `async` durability has synced an entry well within so many microseconds.
const RELEASE_DELAY_US: u64 = 30_000_000;
/// A partition counts as stalled after so many failures in a row, which take longer than a failover.
const STALLED_AFTER: u32 = 12;
/// The pauses before a batch is sent again.
const RETRY: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(250));

/// The form of a record from which its dead letter is made, if its partition refuses it.
pub trait Payload: Default {
    /// The bytes that it holds on the heap.
    fn size(&self) -> usize;
}

impl Payload for Bytes {
    fn size(&self) -> usize {
        self.len()
    }
}

/// Routes the records of a source's splits to partitions, with one batch in flight for each.
///
/// Every offset that it sends was given to it, so a split can be read on from any watermark. It has no limit
/// of its own: the caller stops pushing by [`bytes`](Self::bytes).
#[derive(Debug)]
pub struct SourceReader<P = Bytes> {
    resource_version: u64,
    splits: BTreeMap<SplitId, SplitState>,
    /// By partition.
    lanes: Vec<Lane<P>>,
    /// The lanes that have something to send, in turn.
    ready: VecDeque<PartitionId>,
    /// The lanes that pause after a failure, by the end of the pause.
    pausing: BTreeSet<(u64, PartitionId)>,
    /// The dead letters that are not committed yet. Nothing is sent meanwhile.
    letters: BTreeSet<(SplitId, Offset)>,
    bytes: usize,
    /// The number of records that were queued so far.
    pushed: u64,
    rounds: Rounds,
}

#[derive(Debug)]
struct SplitState {
    /// By partition: the watermarks that are known to be committed.
    watermarks: Box<[Offset]>,
    /// All records up to here were pushed or rejected.
    read: Offset,
    /// The greatest watermark when it was opened: an earlier reader has read that far.
    furthest: Offset,
    /// The least watermark at recent times, oldest first.
    low_watermarks: VecDeque<(u64, Offset)>,
    released: Option<Offset>,
}

impl SplitState {
    /// Whether a record was neither pushed before, nor applied by its partition.
    #[inline]
    fn is_new(&self, partition: PartitionId, offset: Offset) -> bool {
        offset > self.read && offset > self.watermarks[usize::from(partition.0)]
    }

    fn least(&self) -> Offset {
        self.watermarks.iter().copied().min().unwrap_or_default()
    }
}

/// The records for one partition, of all splits, in the order in which they are sent.
#[derive(Debug, Default)]
struct Lane<P> {
    /// The records are boxed, because the queue grows and shrinks with every batch.
    queue: VecDeque<Box<Queued<P>>>,
    state: LaneState,
    /// Its watermarks are to catch up with the splits, also where it has no records.
    is_lagging: bool,
    /// Whether a split was closed since its last batch.
    has_closed_split: bool,
    /// When the last batch was sent that had a range of every split, and found no gap.
    verified_us: u64,
    failures: u32,
    /// The number of its first records that are in the present round, until they are sent.
    released: usize,
}

impl<P> Lane<P> {
    fn is_stalled(&self) -> bool {
        self.failures >= STALLED_AFTER
    }
}

#[derive(Debug, Default)]
enum LaneState {
    #[default]
    Idle,
    /// It is ready, or pausing.
    Scheduled,
    /// Its first records are on their way, in a batch with these ranges.
    InFlight { records: usize, ranges: Vec<SplitRange>, verifies_us: Option<u64> },
}

#[derive(Debug)]
struct Queued<P> {
    record: SourceRecord,
    payload: P,
    event: RecordEvent,
    /// The record's place in the order of arrival at the reader.
    number: u64,
    /// The record's memory, in bytes.
    size: usize,
}

/// The effect of a reply.
#[derive(Debug)]
pub enum Progress<P = Bytes> {
    /// Records are committed.
    Committed {
        /// Those that were applied now.
        records: u32,
        /// Those that had been applied before.
        repeats: u32,
    },
    /// The batch is sent again after a pause.
    Retrying(Error),
    /// Store a dead letter, then call [`SourceReader::letter_stored`].
    Refused(Box<Refused<P>>),
    /// The partition has lost records. Drop this reader, and start another from the least watermarks.
    Gap,
}

/// A record that its partition has refused.
#[derive(Debug)]
pub struct Refused<P = Bytes> {
    /// The record.
    pub record: SourceRecord,
    /// Its bytes before it was decoded.
    pub payload: P,
    /// The reason.
    pub error: Error,
}

impl<P: Payload> Queued<P> {
    #[inline]
    fn new(record: SourceRecord, event: RecordEvent, payload: P, number: u64) -> Box<Self> {
        let size = size_of::<Self>()
            + record.key.packed().len()
            + record.op.size()
            + size_of_val(&*record.absent)
            + payload.size()
            + size_of_val(&*event.windows);
        Box::new(Queued { record, payload, event, number, size })
    }
}

impl SourceReader {
    /// The interval of [`catch_up`](Self::catch_up), in microseconds. It bounds what a new reader reads
    /// again.
    pub const CATCH_UP_US: u64 = 10_000_000;
    /// The most records that are sent together. A worker takes its share in one tick.
    pub const ROUND_RECORDS: usize = 1024;
    /// The bytes at which a round is full.
    pub const ROUND_BYTES: usize = 1 << 20;
}

impl<P: Payload> SourceReader<P> {
    /// A reader without splits, for one resource version of a source. `seed` must be random: it keeps the
    /// turns of readers apart.
    pub fn new(resource_version: u64, partitions: u16, seed: u64) -> Self {
        SourceReader {
            resource_version,
            splits: BTreeMap::new(),
            lanes: (0..partitions).map(|_| Lane::default()).collect(),
            ready: VecDeque::new(),
            pausing: BTreeSet::new(),
            letters: BTreeSet::new(),
            bytes: 0,
            pushed: 0,
            rounds: Rounds::new(seed),
        }
    }

    /// Adds a split, with its watermark in each partition. Returns the least one, after which it is to be
    /// read.
    pub fn open(&mut self, split: SplitId, watermarks: Box<[Offset]>) -> Offset {
        let furthest = watermarks.iter().copied().max().unwrap_or_default();
        let read = watermarks.iter().copied().min().unwrap_or_default();
        self.splits.insert(
            split,
            SplitState { watermarks, read, furthest, low_watermarks: VecDeque::new(), released: None },
        );
        read
    }

    /// Forgets a split. Its records that are still queued are dropped.
    pub fn close(&mut self, split: SplitId) {
        self.splits.remove(&split);
        self.lanes.iter_mut().for_each(|lane| lane.has_closed_split = true);
    }

    /// Takes the next record of a split. Returns false if it is dropped as a repeat.
    #[inline]
    pub fn push(
        &mut self,
        partition: PartitionId,
        record: SourceRecord,
        event: RecordEvent,
        payload: P,
    ) -> bool {
        let Some(split) = self.splits.get_mut(&record.split) else { return false };
        let is_new = split.is_new(partition, record.offset);
        split.read = split.read.max(record.offset);
        if is_new {
            self.enqueue(partition, Queued::new(record, event, payload, self.pushed));
        }
        is_new
    }

    #[inline]
    fn enqueue(&mut self, partition: PartitionId, queued: Box<Queued<P>>) {
        self.rounds.are_needed |= queued.event.needs_rounds();
        (self.pushed, self.bytes) = (self.pushed + 1, self.bytes + queued.size);
        self.lanes[usize::from(partition.0)].queue.push_back(queued);
        self.schedule(partition);
    }

    /// Takes the end of a resync as the next record of a split: every partition removes the source's rows of
    /// older splits (rule 98).
    pub fn sweep(&mut self, split: SplitId, offset: Offset) {
        let record = SourceRecord::new(split, offset, Key::from(0), RecordOp::Sweep);
        for partition in (0..self.lanes.len() as u16).map(PartitionId) {
            if self.splits.get(&split).is_some_and(|state| state.is_new(partition, offset)) {
                self.enqueue(
                    partition,
                    Queued::new(record.clone(), RecordEvent::NONE, P::default(), self.pushed),
                );
            }
        }
        self.advance(split, offset);
    }

    /// Takes the next record of a split, which cannot be decoded. If it returns true, store a dead letter,
    /// and then call [`letter_stored`](Self::letter_stored).
    pub fn reject(&mut self, split: SplitId, offset: Offset) -> bool {
        let is_new = self.splits.get(&split).is_some_and(|state| offset > state.read);
        self.advance(split, offset);
        is_new && self.letters.insert((split, offset))
    }

    /// Takes the next record of a split, which the source's filter has dropped. Returns false if it is known
    /// to be a repeat.
    pub fn skip(&mut self, split: SplitId, offset: Offset) -> bool {
        let is_new = self.splits.get(&split).is_some_and(|state| offset > state.read.max(state.furthest));
        self.advance(split, offset);
        is_new
    }

    /// Whether an earlier reader had come as far as an offset.
    pub fn is_reread(&self, split: SplitId, offset: Offset) -> bool {
        self.splits.get(&split).is_some_and(|state| offset <= state.furthest)
    }

    /// Notes that a split has no further records up to an offset.
    pub fn advance(&mut self, split: SplitId, to: Offset) {
        self.splits.entry(split).and_modify(|split| split.read = split.read.max(to));
    }

    /// The dead letter of a record is committed.
    pub fn letter_stored(&mut self, split: SplitId, offset: Offset) {
        self.letters.remove(&(split, offset));
    }

    /// Sends every partition a range of every split. That lets the watermarks catch up where there were no
    /// records, and finds the gaps of partitions that have lost some. Call it every
    /// [`CATCH_UP_US`](SourceReader::CATCH_UP_US).
    pub fn catch_up(&mut self, now_us: u64) {
        let verified_us = self.lanes.iter().map(|lane| lane.verified_us).min().unwrap_or(0);
        for split in self.splits.values_mut() {
            while let Some((_, least)) =
                split.low_watermarks.pop_front_if(|(at_us, _)| *at_us + RELEASE_DELAY_US <= verified_us)
            {
                split.released = Some(least);
            }
            let least = split.least();
            if split.low_watermarks.back().is_none_or(|(_, last)| *last < least) {
                split.low_watermarks.push_back((now_us, least));
            }
        }
        for at in 0..self.lanes.len() {
            self.lanes[at].is_lagging = true;
            self.schedule(PartitionId(at as u16));
        }
    }

    /// Tells the reader cluster time, from which its records get their admission times. Call it before taking
    /// the batches that are due.
    pub fn set_time(&mut self, now: Now) {
        if let Some(now_us) = now.cluster_us() {
            self.rounds.date_new_records(&mut self.lanes, self.pushed, now_us);
        }
    }

    /// The next batch to send. Each needs a call of [`handle_reply`](Self::handle_reply), with an error if
    /// its fate is unknown.
    pub fn next_batch(&mut self, now_us: u64) -> Option<(PartitionId, SourceBatch)> {
        while let Some((_, partition)) = self.pausing.first().copied().filter(|(due_us, _)| *due_us <= now_us)
        {
            self.pausing.pop_first();
            self.ready.push_back(partition);
        }
        while self.letters.is_empty() || Mutant::OvertakesDeadLetters.is_on() {
            if self.ready.is_empty() && self.rounds.begin(&mut self.lanes) {
                (0..self.lanes.len()).for_each(|at| self.schedule(PartitionId(at as u16)));
            }
            let partition = self.ready.pop_front()?;
            let verifies_us = self.lanes[usize::from(partition.0)].is_lagging.then_some(now_us);
            let batch = self.batch_of(usize::from(partition.0));
            let lane = &mut self.lanes[usize::from(partition.0)];
            if !batch.ranges.is_empty() {
                lane.state = LaneState::InFlight {
                    records: batch.records.len(),
                    ranges: batch.ranges.clone(),
                    verifies_us,
                };
                return Some((partition, batch));
            }
            lane.state = LaneState::Idle;
        }
        None
    }

    fn batch_of(&mut self, at: usize) -> SourceBatch {
        // Without a range, no watermark would protect the records of a closed split.
        if std::mem::take(&mut self.lanes[at].has_closed_split) {
            self.lanes[at].queue.retain(|queued| {
                let is_open = self.splits.contains_key(&queued.record.split);
                self.bytes -= if is_open { 0 } else { queued.size };
                is_open
            });
        }
        let lane = &mut self.lanes[at];
        let mut bytes = 0;
        let fits = |queued: &&Queued<P>| {
            let was_full = bytes >= BATCH_BYTES;
            bytes += queued.size;
            !was_full
        };
        // Turns hold for one attempt.
        let send = |one: &mut Queued<P>| SourceRecord {
            turns: std::mem::take(&mut one.record.turns),
            ..one.record.clone()
        };
        let allowance = self.rounds.allowance(lane);
        let count = lane.queue.iter().map(Box::as_ref).take(allowance).take_while(fits).count();
        let records: Vec<_> = lane.queue.range_mut(..count).map(|one| send(one)).collect();
        lane.released = 0;
        let mut ends = BTreeMap::new();
        for last in records.chunk_by(|a, b| a.split == b.split).filter_map(<[_]>::last) {
            ends.insert(last.split, last.offset);
        }
        if std::mem::take(&mut lane.is_lagging) {
            let held_back: BTreeSet<_> =
                lane.queue.range(records.len()..).map(|one| one.record.split).collect();
            for (id, split) in &self.splits {
                let end = ends.entry(*id).or_insert(split.watermarks[at]);
                if !held_back.contains(id) {
                    *end = split.read.max(*end);
                }
            }
        }
        let range =
            |(split, upto)| Some(SplitRange { split, after: self.splits.get(&split)?.watermarks[at], upto });
        SourceBatch {
            resource_version: self.resource_version,
            ranges: ends.into_iter().filter_map(range).collect(),
            records,
        }
    }

    /// Takes a partition's reply to its batch. `random` spreads the retries.
    pub fn handle_reply(
        &mut self,
        partition: PartitionId,
        reply: Result<BatchReply>,
        now_us: u64,
        random: u64,
    ) -> Progress<P> {
        let at = usize::from(partition.0);
        let LaneState::InFlight { records: sent, ranges, verifies_us } =
            std::mem::take(&mut self.lanes[at].state)
        else {
            return Progress::Committed { records: 0, repeats: 0 };
        };
        let (taken, progress) = match reply {
            Ok(BatchReply::Gap) => return Progress::Gap,
            Ok(BatchReply::Taken { records, repeats, counts, .. }) => {
                let taken = sent.min(records as usize);
                self.commit(at, taken, if taken == sent { &ranges } else { &[] });
                (
                    taken,
                    Progress::Committed {
                        records: records.saturating_sub(repeats + counts.markers),
                        repeats,
                    },
                )
            }
            Err(error) if sent > 0 && is_refusal(&error) => (0, self.refuse_first(at, error)),
            Err(error) => {
                self.pause(partition, now_us, random);
                return Progress::Retrying(error);
            }
        };
        let lane = &mut self.lanes[at];
        // A partition that is full takes the empty batches between rounds.
        if sent > 0 || lane.queue.is_empty() {
            lane.failures = 0;
        }
        // A batch that has stopped early has raised no watermark to the end of its range.
        match verifies_us {
            Some(sent_us) if taken == sent => lane.verified_us = sent_us,
            Some(_) => lane.is_lagging = true,
            None => {}
        }
        self.schedule(partition);
        progress
    }

    fn commit(&mut self, at: usize, records: usize, ranges: &[SplitRange]) {
        let queue = &mut self.lanes[at].queue;
        let applied = queue.drain(..records).inspect(|queued| self.bytes -= queued.size);
        // The ranges of a complete batch cover its records.
        let applied =
            applied.filter(|_| ranges.is_empty()).map(|queued| (queued.record.split, queued.record.offset));
        for (split, offset) in applied.chain(ranges.iter().map(|range| (range.split, range.upto))) {
            self.splits
                .entry(split)
                .and_modify(|split| split.watermarks[at] = split.watermarks[at].max(offset));
        }
        // Else every lane would keep the capacity of its longest queue.
        queue.shrink_to(2 * queue.len().max(4));
    }

    fn refuse_first(&mut self, at: usize, error: Error) -> Progress<P> {
        let Some(queued) = self.lanes[at].queue.pop_front() else { return Progress::Retrying(error) };
        self.bytes -= queued.size;
        self.letters.insert((queued.record.split, queued.record.offset));
        Progress::Refused(Box::new(Refused { record: queued.record, payload: queued.payload, error }))
    }

    fn pause(&mut self, partition: PartitionId, now_us: u64, random: u64) {
        let lane = &mut self.lanes[usize::from(partition.0)];
        let pause = RETRY.delay_after(lane.failures, random);
        (lane.state, lane.is_lagging, lane.failures) =
            (LaneState::Scheduled, true, lane.failures.saturating_add(1));
        self.pausing.insert((now_us + pause.as_micros() as u64, partition));
    }

    fn schedule(&mut self, partition: PartitionId) {
        let lane = &mut self.lanes[usize::from(partition.0)];
        if matches!(lane.state, LaneState::Idle) && (lane.is_lagging || self.rounds.allowance(lane) > 0) {
            lane.state = LaneState::Scheduled;
            self.ready.push_back(partition);
        }
    }

    /// When a batch is due to be sent again, on the clock of `now_us`.
    pub fn next_deadline_us(&self) -> Option<u64> {
        self.pausing.first().map(|(due_us, _)| *due_us)
    }

    /// Whether a partition has kept failing for longer than a failover takes.
    pub fn is_stalled(&self) -> bool {
        self.lanes.iter().any(Lane::is_stalled)
    }

    /// The bytes of the records that are not committed yet.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The offset of a split's first record that is neither committed nor a committed dead letter.
    pub fn first_pending(&self, split: SplitId) -> Option<Offset> {
        let first = |lane: &Lane<P>| {
            lane.queue.iter().find(|one| one.record.split == split).map(|one| one.record.offset)
        };
        let letters = self.letters.iter().filter(|(of, _)| *of == split).map(|(_, offset)| *offset);
        self.lanes.iter().filter_map(first).chain(letters).min()
    }

    /// The offset up to which it was given the records of a split.
    pub fn read_upto(&self, split: SplitId) -> Option<Offset> {
        self.splits.get(&split).map(|split| split.read)
    }

    /// The least watermark of a split, as far as this reader knows.
    pub fn least_watermark(&self, split: SplitId) -> Option<Offset> {
        self.splits.get(&split).map(SplitState::least)
    }

    /// The offset up to which upstream may delete the records of a split (rule 74): every partition had
    /// applied them, and still had them when a power loss could no longer take them.
    pub fn released(&self, split: SplitId) -> Option<Offset> {
        self.splits.get(&split)?.released
    }
}

#[cfg(test)]
mod tests;
