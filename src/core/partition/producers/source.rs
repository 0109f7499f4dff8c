//! The batches of sources: admitted in order, scored in parallel, appended in order (protocol rules 69 to 71).
//!
//! A record takes the path of a client's write. While earlier records of its batch wait for their scores, it is admitted only
//! if it can wait in line behind them. An admitted event must be committed (rule 29), so none is admitted behind a record that
//! may still be refused.

use std::{collections::VecDeque, mem};

use embergrid_base::{
    mutant::Mutant,
    types::{Error, MapId, Offset, Result},
};
use smallvec::{SmallVec, smallvec};

use super::{DELIVERY_WAIT_US, positions::Positions};
use crate::enrich::Incident;
use crate::partition::{
    BatchReply, Effect, Origin, RecordOp, Request, SourceBatch, SourceRecord, SplitRange, SplitView, View,
    WorkReply,
    delivery::turns::skip_turns,
    primary::{
        log_writer::{LogWriter, NewEntry},
        pending::PendingReply,
    },
    write::{
        WritePath, append::Completion, key_locks::OpId, operation::Operation, policy::Issuer, wake::Wake,
    },
};

/// The most batches that run or wait. Each reader has one at a time, unless its calls time out.
const MAX_BATCHES: usize = 256;

/// The batches of a primary.
#[derive(Debug, Default)]
pub(crate) struct Ingestion {
    /// The batches that run. No two share a split or an origin.
    running: Vec<Run>,
    queued: VecDeque<(Origin, SourceBatch)>,
    /// Whether a record or a batch has ended, which may unblock another batch.
    has_progressed: bool,
}

/// A batch in progress.
#[derive(Debug)]
struct Run {
    origin: Origin,
    batch: SourceBatch,
    map: MapId,
    has_turns: bool,
    /// The watermark of each range before the batch.
    watermarks: SmallVec<[Offset; 4]>,
    /// The index of the next record to admit.
    next: u32,
    /// The records that are admitted and not yet appended, in order.
    waiting: VecDeque<OpId>,
    /// The next record cannot wait in line, and is admitted when all before it are appended.
    is_postponed: bool,
    /// The error that ends the batch before its record `next`.
    stop: Option<Error>,
    /// Whether a record has come too late to get its rolling features.
    too_late: bool,
}

impl Ingestion {
    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// The parked records, in order.
    pub(crate) fn line(&self) -> impl Iterator<Item = OpId> {
        self.running.iter().flat_map(|run| run.waiting.iter().copied())
    }

    fn run_of(&mut self, record: &Operation) -> &mut Run {
        let run = self.running.iter_mut().find(|run| run.origin == record.request.origin);
        run.expect("a batch outlives its records")
    }

    /// Takes the first queued batch that may begin. Batches without turns run one at a time. One with turns does not wait for other
    /// readers: two of them could each hold a partition that the other's earlier turns need (rule 93).
    fn pop_runnable(&mut self) -> Option<(Origin, SourceBatch)> {
        let at = self.queued.iter().position(|(origin, batch)| {
            let has_turns = has_turns(batch);
            self.running
                .iter()
                .all(|run| (has_turns || run.has_turns) && run.origin != *origin && !run.shares_split(batch))
        })?;
        self.queued.remove(at)
    }

    /// Whether no earlier record of its batch is parked.
    pub(crate) fn is_next(&self, record: &Operation) -> bool {
        let run = self.running.iter().find(|run| run.origin == record.request.origin);
        run.and_then(|run| run.waiting.front()).is_none_or(|first| Some(*first) == record.id)
            || Mutant::AppendsAsScored.is_on()
    }

    /// Takes back the admission of a new record that cannot wait in line, if earlier ones are parked. It has changed nothing, and is
    /// admitted again when they are appended.
    pub(crate) fn postpone_if_behind(&mut self, record: &Operation) -> bool {
        let run = self.run_of(record);
        if record.id.is_some() || run.waiting.is_empty() {
            return false;
        }
        (run.next, run.is_postponed) = (run.next - 1, true);
        true
    }

    /// Puts a record in line.
    pub(crate) fn enqueue(&mut self, record: &Operation, id: OpId) {
        self.run_of(record).waiting.push_back(id);
    }

    /// The origins of all batches that have no reply yet.
    pub(crate) fn origins(&self) -> impl Iterator<Item = Origin> {
        self.running.iter().map(|run| run.origin).chain(self.queued.iter().map(|(origin, _)| *origin))
    }
}

fn has_turns(batch: &SourceBatch) -> bool {
    batch.records.iter().any(|record| !record.turns.is_empty())
}

impl Run {
    fn shares_split(&self, other: &SourceBatch) -> bool {
        self.batch.ranges.iter().any(|own| other.ranges.iter().any(|range| range.split == own.split))
            && !Mutant::RunsSplitTwice.is_on()
    }

    fn is_repeat(&self, record: &SourceRecord) -> bool {
        let mut ranges = self.batch.ranges.iter().zip(&self.watermarks);
        ranges.any(|(range, watermark)| range.split == record.split && record.offset <= *watermark)
            && !Mutant::AppliesRepeats.is_on()
    }

    /// The request of the next record to admit, past the repeats.
    fn next_request(&mut self, log: &LogWriter<'_>, effects: &mut Vec<Effect>) -> Option<Box<Request>> {
        while self.stop.is_none() && self.is_repeat(self.batch.records.get(self.next as usize)?) {
            skip_turns(&mut self.batch.records[self.next as usize].turns, |_| false, log.env, effects);
            self.next += 1;
        }
        let record = self.batch.records.get(self.next as usize).filter(|_| self.stop.is_none())?;
        let mut request = Request::internal(self.origin, self.map, record.key.clone(), record.op.to_op());
        request.turns.clone_from(&record.turns);
        Some(request)
    }

    /// Takes a record out of the line. Returns the one behind it.
    fn leave(&mut self, id: OpId) -> Option<OpId> {
        let index = self.waiting.iter().position(|waiting| *waiting == id)?;
        self.waiting.remove(index);
        self.waiting.get(index).copied()
    }

    fn reply(&self) -> Result<WorkReply> {
        if let Some(error) = self.stop.as_ref().filter(|_| self.next == 0) {
            return Err(error.clone());
        }
        let taken = self.batch.records.iter().take(self.next as usize);
        let repeats = taken.filter(|record| self.is_repeat(record)).count() as u32;
        Ok(WorkReply::Source(BatchReply::Taken { records: self.next, repeats, too_late: self.too_late }))
    }
}

impl WritePath<'_> {
    /// Takes a batch in. [`ingest`](Self::ingest) runs it.
    pub(crate) fn handle_batch(&mut self, origin: Origin, batch: SourceBatch, effects: &mut Vec<Effect>) {
        let WritePath { log, table, .. } = self;
        let Ingestion { running, queued, .. } = &mut table.ingestion;
        let has_capacity = || match running.len() + queued.len() < MAX_BATCHES {
            true => Ok(()),
            false => Err(Error::overloaded("the partition has too many batches of sources under way")),
        };
        match log.check_serving().and_then(|()| has_capacity()) {
            Ok(()) => queued.push_back((origin, batch)),
            Err(error) => effects.push(Effect::WorkReply(origin, Err(error))),
        }
        self.begin_batches(effects);
    }

    /// Takes the batches as far as they can go now.
    pub(crate) fn ingest(&mut self, effects: &mut Vec<Effect>) {
        let mut at = 0;
        while at < self.table.ingestion.running.len() {
            self.append_scored(at, effects);
            self.admit_records(at, effects);
            if self.table.ingestion.running[at].waiting.is_empty() {
                let run = self.table.ingestion.running.remove(at);
                self.table.ingestion.has_progressed = true;
                self.end_batch(run, effects);
                self.begin_batches(effects);
            }
            at = if mem::take(&mut self.table.ingestion.has_progressed) { 0 } else { at + 1 };
        }
    }

    /// Begins the queued batches that may run, unless they are refused or have a gap.
    fn begin_batches(&mut self, effects: &mut Vec<Effect>) {
        let WritePath { log, table, .. } = self;
        while let Some((origin, batch)) = table.ingestion.pop_runnable() {
            let answer = match check_batch(log, self.view, &batch) {
                Ok(splits) => {
                    let watermark = |(range, split): (&SplitRange, &SplitView)| {
                        split.start.max(Positions(log).get(MapId::WATERMARKS, range.split.0))
                    };
                    let watermarks: SmallVec<_> = batch.ranges.iter().zip(&splits).map(watermark).collect();
                    let has_gap = batch.ranges.iter().zip(&watermarks).any(|(range, at)| *at < range.after);
                    if !has_gap || Mutant::IgnoresGaps.is_on() {
                        let (map, waiting) =
                            (splits.first().map_or(MapId(0), |split| split.map), VecDeque::new());
                        let run = Run {
                            origin,
                            has_turns: has_turns(&batch),
                            batch,
                            map,
                            watermarks,
                            next: 0,
                            waiting,
                            is_postponed: false,
                            stop: None,
                            too_late: false,
                        };
                        table.ingestion.running.push(run);
                        continue;
                    }
                    Ok(WorkReply::Source(BatchReply::Gap))
                }
                Err(error) => Err(error),
            };
            log.head.pending.reply_after_all(PendingReply::Work(origin, Box::new(answer)), effects);
        }
    }

    /// Gives the records at the head of the line their turn. An event may still have to wait for a client's.
    fn append_scored(&mut self, at: usize, effects: &mut Vec<Effect>) {
        let mut tried = None;
        while let Some(&id) = self.table.ingestion.running[at].waiting.front()
            && tried.replace(id) != Some(id)
            && self.table.awaits_turn(id)
        {
            self.wake(id, Wake::Turn, effects);
            self.wake_ready(effects);
        }
    }

    fn admit_records(&mut self, at: usize, effects: &mut Vec<Effect>) {
        let mut is_checked = false;
        while self.may_admit(&self.table.ingestion.running[at])
            && let Some(run) = self.table.ingestion.running.get_mut(at)
            && let Some(request) = run.next_request(&self.log, effects)
        {
            if !mem::replace(&mut is_checked, true)
                && let Err(error) = check_batch(&self.log, self.view, &run.batch)
            {
                run.stop = Some(error);
                return;
            }
            let issuer = Issuer::Source(run.next);
            (run.next, run.is_postponed) = (run.next + 1, false);
            self.start(request, issuer, effects);
        }
    }

    /// Whether the next record may follow the last one that waits.
    fn may_admit(&self, run: &Run) -> bool {
        let Some(last) = run.waiting.back() else { return true };
        !run.is_postponed
            && self.table.write(*last).is_some_and(|last| last.event.is_some() || last.map.rolling.is_none())
    }

    /// Completes the record with this index: appends its changes together with its watermark, or stops the batch before it.
    pub(crate) fn complete_record(
        &mut self,
        index: u32,
        op: &Operation,
        completion: Completion,
        effects: &mut Vec<Effect>,
    ) {
        if self.table.ingestion.postpone_if_behind(op) {
            return;
        }
        let Completion { answer, mut changes, .. } = completion;
        self.table.ingestion.has_progressed = true;
        let run = self.table.ingestion.run_of(op);
        let successor = op.id.and_then(|id| run.leave(id));
        let record = &run.batch.records[index as usize];
        run.too_late |= answer.as_ref().is_ok_and(|outcome| outcome.too_late);
        let refusal = match answer {
            Ok(outcome) if !outcome.applied && matches!(record.op, RecordOp::Update(_)) => Some(
                Error::not_found("there is no row to update").hint("the record may have come before its row"),
            ),
            answer => answer.err().map(|error| *error),
        };
        let Some(error) = refusal.filter(|_| !Mutant::GoesOnAfterRefusal.is_on()) else {
            let raised = Positions(&self.log).raise(MapId::WATERMARKS, record.split.0, &record.offset);
            changes.extend(raised.map(|(change, _)| change));
            let entry = NewEntry { changes, delivery_wait_us: DELIVERY_WAIT_US, ..NewEntry::default() };
            return self.log.append(entry, effects);
        };
        if index < run.next {
            (run.next, run.stop) = (index, Some(error.clone()));
        }
        // The later records fail in turn. None of them is an event.
        if let Some(successor) = successor {
            self.table.wake_next(successor, Wake::Failed(Box::new(error)));
        }
    }

    /// Gives up the turns of the records that a batch has not reached. Later records of their round go on without them.
    fn skip_rest(&self, run: &mut Run, effects: &mut Vec<Effect>) {
        let rest = run.batch.records.iter_mut().skip(run.next as usize);
        for record in rest.filter(|record| !record.turns.is_empty()) {
            skip_turns(&mut record.turns, |_| false, self.log.env, effects);
            let map = self.view.maps.get(&run.map);
            effects.extend(map.map(|map| Effect::Incident(map.map.clone(), Incident::UnorderedWrite)));
        }
    }

    /// Raises the watermarks of a complete batch to the ends of its ranges, in one entry, and replies once that is committed.
    fn end_batch(&mut self, mut run: Run, effects: &mut Vec<Effect>) {
        self.skip_rest(&mut run, effects);
        let ranges = run.batch.ranges.iter().filter(|_| run.stop.is_none());
        let changes: SmallVec<_> = ranges
            .filter_map(|range| {
                Some(Positions(&self.log).raise(MapId::WATERMARKS, range.split.0, &range.upto)?.0)
            })
            .collect();
        let reply = PendingReply::Work(run.origin, Box::new(run.reply()));
        if !changes.is_empty() {
            return self
                .log
                .append(NewEntry { changes, replies: smallvec![reply], ..NewEntry::default() }, effects);
        }
        self.log.reply_after_delivery(reply, DELIVERY_WAIT_US, effects);
    }
}

/// The splits of a batch, if its records may be written now. No error is about a record.
fn check_batch(log: &LogWriter<'_>, view: &View, batch: &SourceBatch) -> Result<SmallVec<[SplitView; 4]>> {
    log.check_writable(view)?;
    let open = |range: &SplitRange| {
        let split = view
            .splits
            .get(&range.split)
            .filter(|split| split.resource_version == Some(batch.resource_version));
        split.copied().ok_or_else(|| {
            let partition = log.env.partition;
            Error::unavailable(format!("partition {partition} has another definition of the source"))
        })
    };
    batch.ranges.iter().map(open).collect()
}
