//! The batches of sources: admitted in order, scored in parallel, appended in order (protocol rules 69 to 71).
//!
//! A record takes the path of a client's write. While earlier records of its batch wait for their scores, it is admitted only
//! if it can wait in line behind them. An admitted event must be committed (rule 29), so none is admitted behind a record that
//! may still be refused.

use std::collections::VecDeque;

use embergrid_base::{
    mutant::Mutant,
    types::{Error, MapId, Offset, Precedence, Result, RowVersion, SplitId},
};
use smallvec::{SmallVec, smallvec};

use crate::partition::{
    Answer, BatchReply, Change, Effect, Origin, RecordOp, Request, SourceBatch, SourceRecord, SplitRange,
    SplitView, View, Watermark,
    primary::{
        log_writer::{LogWriter, NewEntry},
        pending::PendingReply,
    },
    write::{
        key_locks::OpId,
        operation::{Issuer, Operation},
        operations::{Operations, WaitingOperation},
        requests::Requests,
    },
};

/// The most batches that wait for their turn. Each reader has one at a time, unless its calls time out.
const MAX_QUEUED: usize = 256;
/// The reply waits so many microseconds for the delivery of context events, which slows a source to the pace of their targets.
const DELIVERY_WAIT_US: u64 = 1_000_000;

/// The batches of a primary, which runs one at a time.
#[derive(Debug, Default)]
pub(crate) struct Ingestion {
    running: Option<Run>,
    queued: VecDeque<(Origin, SourceBatch)>,
}

/// A batch in progress.
#[derive(Debug)]
struct Run {
    origin: Origin,
    batch: SourceBatch,
    map: MapId,
    /// The watermark of each range before the batch.
    watermarks: SmallVec<[Offset; 4]>,
    /// The index of the next record to admit.
    next: u32,
    /// The records that are admitted and not yet appended, in order.
    waiting: VecDeque<OpId>,
    /// The next record cannot wait in line, and is decided when all before it are appended.
    awaits_turn: bool,
    /// Why the batch ends before its record `next`.
    stop: Option<Error>,
    /// Whether a record has come too late to get its rolling features.
    too_late: bool,
}

impl Ingestion {
    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_none()
    }

    /// Whether no earlier record waits to be appended, for the record that is parked under `held`, or is being admitted.
    pub(crate) fn is_next(&self, held: Option<OpId>) -> bool {
        let first = self.running.as_ref().and_then(|run| run.waiting.front().copied());
        first.is_none() || first == held || Mutant::AppendsAsScored.is_on()
    }

    /// Puts a record in line.
    pub(crate) fn enqueue(&mut self, id: OpId) {
        self.running.iter_mut().for_each(|run| run.waiting.push_back(id));
    }

    /// The origins of all batches that have no reply yet.
    pub(crate) fn origins(&self) -> impl Iterator<Item = Origin> {
        self.running.iter().map(|run| run.origin).chain(self.queued.iter().map(|(origin, _)| *origin))
    }
}

impl Run {
    fn is_repeat(&self, record: &SourceRecord) -> bool {
        let mut ranges = self.batch.ranges.iter().zip(&self.watermarks);
        ranges.any(|(range, watermark)| range.split == record.split && record.offset <= *watermark)
            && !Mutant::AppliesRepeats.is_on()
    }

    /// The next record to admit, past the repeats.
    fn next_record(&mut self) -> Option<&SourceRecord> {
        while self.stop.is_none() && self.is_repeat(self.batch.records.get(self.next as usize)?) {
            self.next += 1;
        }
        self.batch.records.get(self.next as usize).filter(|_| self.stop.is_none())
    }

    fn reply(&self) -> Answer {
        if let Some(error) = self.stop.as_ref().filter(|_| self.next == 0) {
            return Err(Box::new(error.clone()));
        }
        let taken = self.batch.records.iter().take(self.next as usize);
        let repeats = taken.filter(|record| self.is_repeat(record)).count() as u32;
        Ok(BatchReply::Taken { records: self.next, repeats, too_late: self.too_late }.into())
    }
}

impl Requests<'_> {
    /// Takes a batch in. [`ingest`](Self::ingest) runs it.
    pub(crate) fn handle_batch(&mut self, origin: Origin, batch: SourceBatch, effects: &mut Vec<Effect>) {
        let Operations { log, table } = &mut self.scoring.operations;
        let queued = &mut table.ingestion.queued;
        let has_capacity = || match queued.len() < MAX_QUEUED {
            true => Ok(()),
            false => Err(Error::overloaded("the partition has too many batches of sources under way")),
        };
        match log.check_serving().and_then(|()| has_capacity()) {
            Ok(()) => queued.push_back((origin, batch)),
            Err(error) => effects.push(Effect::Reply { origin, answer: Err(error) }),
        }
        self.begin_batch(effects);
    }

    /// Takes the batches as far as they can go now.
    pub(crate) fn ingest(&mut self, effects: &mut Vec<Effect>) {
        while !self.scoring.operations.table.ingestion.is_idle() {
            self.append_scored(effects);
            self.admit_records(effects);
            let running = &mut self.scoring.operations.table.ingestion.running;
            let Some(run) = running.take_if(|run| run.waiting.is_empty()) else { return };
            self.scoring.operations.log.end_batch(&run, effects);
            self.begin_batch(effects);
        }
    }

    /// Begins the first queued batch that is neither refused nor has a gap, unless one is running.
    fn begin_batch(&mut self, effects: &mut Vec<Effect>) {
        let Operations { log, table } = &mut self.scoring.operations;
        while table.ingestion.is_idle()
            && let Some((origin, batch)) = table.ingestion.queued.pop_front()
        {
            let answer = match log.check_batch(self.view, &batch) {
                Ok(splits) => {
                    let watermark =
                        |(range, split): (&SplitRange, &SplitView)| log.watermark(range.split, split.start);
                    let watermarks: SmallVec<_> = batch.ranges.iter().zip(&splits).map(watermark).collect();
                    let has_gap = batch.ranges.iter().zip(&watermarks).any(|(range, at)| *at < range.after);
                    if !has_gap || Mutant::IgnoresGaps.is_on() {
                        let (map, waiting) =
                            (splits.first().map_or(MapId(0), |split| split.map), VecDeque::new());
                        let run = Run {
                            origin,
                            batch,
                            map,
                            watermarks,
                            next: 0,
                            waiting,
                            awaits_turn: false,
                            stop: None,
                            too_late: false,
                        };
                        table.ingestion.running = Some(run);
                        return;
                    }
                    Ok(BatchReply::Gap.into())
                }
                Err(error) => Err(Box::new(error)),
            };
            log.head.pending.reply_after_all(PendingReply { origin, answer }, effects);
        }
    }

    /// Appends the records at the head of the line that have their scores. An event may still have to wait for a client's.
    fn append_scored(&mut self, effects: &mut Vec<Effect>) {
        let mut tried = None;
        while let Some(id) = self.run().and_then(|run| run.waiting.front().copied())
            && tried.replace(id) != Some(id)
            && self.scoring.is_scored(id)
            && let Some(WaitingOperation { op, scoring: Some(unscored), .. }) =
                self.scoring.operations.unpark(id)
        {
            self.scoring.complete(op, Some(id), unscored, effects);
            self.run_ready(effects);
        }
    }

    fn admit_records(&mut self, effects: &mut Vec<Effect>) {
        let mut is_checked = false;
        while self.may_admit()
            && let Some(op) = self.next_operation()
        {
            let Operations { log, table } = &mut self.scoring.operations;
            let Some(run) = &mut table.ingestion.running else { return };
            if !std::mem::replace(&mut is_checked, true)
                && let Err(error) = log.check_batch(self.view, &run.batch)
            {
                run.stop = Some(error);
                return;
            }
            run.next += 1;
            if run.waiting.is_empty() {
                run.awaits_turn = false;
                self.lock_and_start(op, effects);
            } else if !self.start_in_line(op, effects)
                && let Some(run) = self.run()
            {
                (run.next, run.awaits_turn) = (run.next - 1, true);
            }
        }
    }

    /// Whether the next record may follow the last one that waits.
    fn may_admit(&self) -> bool {
        let table = &self.scoring.operations.table;
        let Some(run) = &table.ingestion.running else { return false };
        let Some(last) = run.waiting.back() else { return true };
        let unscored = table.waiting.get(last).and_then(|waiting| waiting.scoring.as_ref());
        !run.awaits_turn
            && unscored.is_some_and(|last| last.write.event.is_some() || last.map.rolling.is_none())
    }

    fn next_operation(&mut self) -> Option<Operation> {
        let Operations { log, table } = &mut self.scoring.operations;
        let run = table.ingestion.running.as_mut()?;
        let (key, op) = run.next_record().map(|record| (record.key.clone(), record.op.to_op()))?;
        let request = Box::new(Request {
            origin: run.origin,
            id: None,
            acknowledged_below: 0,
            fingerprint: Default::default(),
            map: run.map,
            key,
            op,
            deadline_us: None,
            precedence: Precedence::default(),
        });
        Some(log.new_operation(request, Issuer::Source(run.next)))
    }

    fn run(&mut self) -> Option<&mut Run> {
        self.scoring.operations.table.ingestion.running.as_mut()
    }
}

impl Operations<'_> {
    /// Completes the record with this index: appends its changes together with its watermark, or stops the batch before it.
    pub(crate) fn complete_record(
        &mut self,
        index: u32,
        held: Option<OpId>,
        answer: Answer,
        mut changes: SmallVec<[Change; 1]>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(run) = &mut self.table.ingestion.running else { return };
        let Some(record) = run.batch.records.get(index as usize) else { return };
        run.too_late |= answer.as_ref().is_ok_and(|outcome| outcome.too_late);
        let refusal = match answer {
            Ok(outcome) if !outcome.applied && matches!(record.op, RecordOp::Update(_)) => Some(
                Error::not_found("there is no row to update").hint("the record may have come before its row"),
            ),
            answer => answer.err().map(|error| *error),
        };
        if let Some(error) = refusal.filter(|_| !Mutant::GoesOnAfterRefusal.is_on()) {
            return self.stop_batch(index, held, error);
        }
        changes.extend(self.log.raise_watermark(record.split, record.offset));
        self.log
            .append(NewEntry { changes, delivery_wait_us: DELIVERY_WAIT_US, ..NewEntry::default() }, effects);
        if let Some(id) = held {
            if let Some(at) = run.waiting.iter().position(|waiting| *waiting == id) {
                run.waiting.remove(at);
            }
            self.table.locks.release(id, &mut self.table.runnable);
        }
    }

    /// Ends the running batch before the record with this index, which is not parked. The later records are dropped: none of
    /// them is an event.
    pub(crate) fn stop_batch(&mut self, index: u32, held: Option<OpId>, error: Error) {
        let Some(run) = &mut self.table.ingestion.running else { return };
        if index < run.next {
            (run.next, run.stop) = (index, Some(error));
        }
        let at = run.waiting.iter().position(|id| Some(*id) == held).unwrap_or(run.waiting.len());
        for id in run.waiting.split_off(at) {
            self.unpark(id);
            self.table.locks.release(id, &mut self.table.runnable);
        }
    }
}

impl LogWriter<'_> {
    /// The splits of a batch, if its records may be written now. No error is about a record.
    fn check_batch(&self, view: &View, batch: &SourceBatch) -> Result<SmallVec<[SplitView; 4]>> {
        self.check_writable(view)?;
        let open = |range: &SplitRange| {
            let split = view.splits.get(&range.split).filter(|split| split.revision == Some(batch.revision));
            split.copied().ok_or_else(|| {
                let partition = self.context.partition;
                Error::unavailable(format!("partition {partition} has another definition of the source"))
            })
        };
        batch.ranges.iter().map(open).collect()
    }

    /// The watermark of a split at the end of the log.
    fn watermark(&self, split: SplitId, start: Offset) -> Offset {
        let key = Watermark::key(split);
        let row = self.latest(MapId::WATERMARKS, self.state.store.hash(key.packed()), key.packed());
        Watermark::offset(row.as_ref(), start)
    }

    /// The change by which the next entry raises a watermark; none if it is that high already.
    fn raise_watermark(&self, split: SplitId, to: Offset) -> Option<Change> {
        let key = Watermark::key(split);
        let old = self.latest(MapId::WATERMARKS, self.state.store.hash(key.packed()), key.packed());
        (Watermark::offset(old.as_ref(), Offset::ZERO) < to).then(|| Change::Put {
            map: MapId::WATERMARKS,
            old,
            new: Watermark::row(&key, to, RowVersion(self.next_seq().0)),
        })
    }

    /// Raises the watermarks of a complete batch to the ends of its ranges, in one entry, and replies once that is committed.
    fn end_batch(&mut self, run: &Run, effects: &mut Vec<Effect>) {
        let ranges = run.batch.ranges.iter().filter(|_| run.stop.is_none());
        let changes: SmallVec<_> =
            ranges.filter_map(|range| self.raise_watermark(range.split, range.upto)).collect();
        let reply = PendingReply { origin: run.origin, answer: run.reply() };
        if !changes.is_empty() {
            return self
                .append(NewEntry { changes, replies: smallvec![reply], ..NewEntry::default() }, effects);
        }
        self.reply_after_delivery(reply, DELIVERY_WAIT_US, effects);
    }

    /// The changes that drop the committed watermarks of splits which a catalog version does not have.
    pub(crate) fn closed_watermarks(&self, view: &View) -> Vec<Change> {
        self.removals(MapId::WATERMARKS, |row| {
            Watermark::split(row).is_none_or(|split| !view.splits.contains_key(&split))
        })
    }
}
