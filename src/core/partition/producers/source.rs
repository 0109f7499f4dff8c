//! The batches of sources: admitted in order, scored in parallel, appended in order (protocol rules 69 to
//! 71).
//!
//! A record takes the path of a client's write. While earlier records of its batch wait for their scores, it
//! is admitted only if it can wait in line behind them. An admitted event must be committed (rule 29), so
//! none is admitted behind a record that may still be refused.

use std::{collections::VecDeque, mem};

use embergrid_base::mutant::Mutant;
use embergrid_definitions::enrich::Incident;
use embergrid_types::{Error, Key, MapId, Result};
use smallvec::{SmallVec, smallvec};

use crate::partition::{
    commit::{
        log_writer::{LogWriter, NewEntry},
        positions::Positions,
    },
    delivery::turns::skip_turns,
    messages::{
        effect::Effect,
        reply::{PendingReply, WorkReply},
        source_batch::{BatchReply, RecordCounts, RecordOp, SourceBatch, SourceRecord, SplitRange},
    },
    request::{Op, Origin, Request},
    view::{
        View,
        sources::{OnDelete, SplitView},
    },
    write::{
        WritePath,
        issuers::{
            DELIVERY_WAIT_US,
            source::{Ingestion, Run, Stop, append_record},
            sweep::{Sweep, SweepAction},
        },
        policy::Issuer,
        wake::Wake,
    },
};

/// The most batches that run or wait. Each reader has one at a time, unless its calls time out.
const MAX_BATCHES: usize = 256;

impl Ingestion {
    /// The next action of the sweep that a running batch has reached.
    fn sweep_action(&mut self, at: usize, log: &LogWriter<'_>) -> Result<SweepAction> {
        let run = &self.running[at];
        let split = run.next_record().split;
        let Some(mark) = run.rules.mark(split) else { return Ok(SweepAction::Finish) };
        if self
            .running
            .iter()
            .any(|other| other.origin != run.origin && other.rules.marks_as == run.rules.marks_as)
        {
            return Err(Error::unavailable("the resync waits for earlier records of its source"));
        }
        Ok(self.sweeps.entry(split).or_insert_with(|| Sweep::new(run.map, mark, log)).next_action(log))
    }

    /// Takes the first queued batch that may begin. Batches without turns run one at a time. One with turns
    /// does not wait for other readers: two of them could each hold a partition that the other's earlier
    /// turns need (rule 93).
    fn pop_runnable(&mut self) -> Option<(Origin, SourceBatch)> {
        let at = self.queued.iter().position(|(origin, batch)| {
            let has_turns = has_turns(batch);
            self.running
                .iter()
                .all(|run| (has_turns || run.has_turns) && run.origin != *origin && !run.shares_split(batch))
        })?;
        self.queued.remove(at)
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

    /// Moves past the repeats. Returns whether a record is left to admit.
    fn skip_repeats(&mut self, log: &LogWriter<'_>, effects: &mut Vec<Effect>) -> bool {
        while self.stop.is_none()
            && let Some(record) = self.batch.records.get(self.next as usize)
        {
            if !self.is_repeat(record) {
                return true;
            }
            skip_turns(&mut self.batch.records[self.next as usize].turns, |_| false, log.env, effects);
            self.next += 1;
        }
        false
    }

    fn next_record(&self) -> &SourceRecord {
        &self.batch.records[self.next as usize]
    }

    /// The operation of the next record on a key.
    fn request(&self, key: Key) -> (Box<Request>, Issuer) {
        let record = self.next_record();
        let op = match (&record.op, &self.rules.on_delete) {
            (RecordOp::Remove, OnDelete::Update(labels)) => Op::Patch(labels.clone()),
            (op, _) => op.to_op(),
        };
        let mut request = Request::internal(self.origin, self.map, key, op);
        request.turns.clone_from(&record.turns);
        request.precedence.batch_time_us = record.batch_time_us;
        (request, Issuer::Source(self.next))
    }

    fn reply(&self) -> Result<WorkReply> {
        if let Some(Stop::Failed(error)) = self.stop.as_ref().filter(|_| self.next == 0) {
            return Err(error.clone());
        }
        let taken = self.batch.records.iter().take(self.next as usize);
        let repeats = taken.filter(|record| self.is_repeat(record)).count() as u32;
        Ok(WorkReply::Source(BatchReply::Taken {
            records: self.next,
            repeats,
            too_late: self.too_late,
            counts: self.counts,
        }))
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
                    let watermarks: SmallVec<_> =
                        batch.ranges.iter().zip(splits.iter().copied()).map(watermark).collect();
                    let has_gap = batch.ranges.iter().zip(&watermarks).any(|(range, at)| *at < range.after);
                    if !has_gap || Mutant::IgnoresGaps.is_on() {
                        let map = splits.first().map_or(MapId(0), |split| split.map);
                        let waiting = VecDeque::new();
                        let run = Run {
                            origin,
                            has_turns: has_turns(&batch),
                            batch,
                            map,
                            rules: splits.first().map(|split| split.rules.clone()).unwrap_or_default(),
                            watermarks,
                            next: 0,
                            waiting,
                            is_postponed: false,
                            stop: None,
                            too_late: false,
                            counts: RecordCounts::default(),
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
            && run.skip_repeats(&self.log, effects)
        {
            if !mem::replace(&mut is_checked, true)
                && let Err(error) = check_batch(&self.log, self.view, &run.batch)
            {
                run.stop = Some(Stop::Failed(error));
                return;
            }
            if !matches!(run.next_record().op, RecordOp::Sweep) {
                let (request, issuer) = run.request(run.next_record().key.clone());
                (run.next, run.is_postponed) = (run.next + 1, false);
                self.start(request, issuer, effects);
            } else if run.waiting.is_empty() {
                self.advance_sweep(at, effects);
            } else {
                return;
            }
        }
    }

    /// Takes one action of a sweep. Its record stays the next one until the scan ends, and only then raises
    /// the watermark.
    fn advance_sweep(&mut self, at: usize, effects: &mut Vec<Effect>) {
        let action = self.table.ingestion.sweep_action(at, &self.log);
        let Ingestion { running, sweeps, .. } = &mut self.table.ingestion;
        let run = &mut running[at];
        match action {
            Ok(SweepAction::Remove(key)) => {
                let (request, issuer) = run.request(key);
                self.start(request, issuer, effects);
            }
            Ok(SweepAction::Finish) => {
                sweeps.remove(&run.next_record().split);
                append_record(&mut self.log, run.next_record(), SmallVec::new(), effects);
                run.next += 1;
                run.counts.markers += 1;
            }
            Ok(SweepAction::Yield) => run.stop = Some(Stop::Yielded),
            Err(error) => run.stop = Some(Stop::Failed(error)),
        }
    }

    /// Whether the next record may follow the last one that waits.
    fn may_admit(&self, run: &Run) -> bool {
        let Some(last) = run.waiting.back() else { return true };
        !run.is_postponed
            && self.table.write(*last).is_some_and(|last| last.event.is_some() || last.map.rolling.is_none())
    }

    /// Gives up the turns of the records that a batch has not reached. Later records of their round go on
    /// without them.
    fn skip_rest(&self, run: &mut Run, effects: &mut Vec<Effect>) {
        let rest = run.batch.records.iter_mut().skip(run.next as usize);
        for record in rest.filter(|record| !record.turns.is_empty()) {
            skip_turns(&mut record.turns, |_| false, self.log.env, effects);
            let map = self.view.maps.get(&run.map);
            effects.extend(map.map(|map| Effect::Incident(map.map.clone(), Incident::UnorderedWrite)));
        }
    }

    /// Raises the watermarks of a complete batch to the ends of its ranges, in one entry, and replies once
    /// that is committed.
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
fn check_batch<'v>(
    log: &LogWriter<'_>,
    view: &'v View,
    batch: &SourceBatch,
) -> Result<SmallVec<[&'v SplitView; 4]>> {
    log.check_writable(view)?;
    let open = |split: Option<&'v SplitView>| {
        let split = split.filter(|split| split.resource_version == Some(batch.resource_version));
        split.ok_or_else(|| {
            let partition = log.env.partition;
            Error::unavailable(format!("partition {partition} has another definition of the source"))
        })
    };
    batch.splits(view).map(open).collect()
}
