//! The running batches of sources, and the end of each record: its entry also raises the watermark of its
//! split (protocol rules 69 to 71).
//!
//! The records of a batch are scored in parallel. Those that are parked stand in a line, so that they are
//! appended in the order of their admission.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use embergrid_base::mutant::Mutant;
use embergrid_types::{Error, MapId, Offset, Result, SplitId};
use smallvec::SmallVec;

use super::{
    DELIVERY_WAIT_US,
    sweep::{Sweep, keep_row},
};
use crate::{
    partition::{
        commit::{
            log_writer::{LogWriter, NewEntry},
            positions::Positions,
        },
        messages::{
            effect::Effect,
            source_batch::{RecordCounts, RecordOp, SourceBatch, SourceRecord, is_refusal},
        },
        replica::entry::Changes,
        request::{OpId, Origin},
        view::{View, sources::SourceRules},
        write::{WritePath, append::Completion, operation::Operation, policy::Issuer, wake::Wake},
    },
    store::Record,
};

/// The batches of a primary.
#[derive(Debug, Default)]
pub(crate) struct Ingestion {
    /// The batches that run. No two share a split or an origin.
    pub(crate) running: Vec<Run>,
    pub(crate) queued: VecDeque<(Origin, SourceBatch)>,
    /// Whether a record or a batch has ended, which may unblock another batch.
    pub(crate) has_progressed: bool,
    /// The unfinished sweeps, which outlive their batches.
    pub(crate) sweeps: BTreeMap<SplitId, Sweep>,
}

/// A batch in progress.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) origin: Origin,
    pub(crate) batch: SourceBatch,
    pub(crate) map: MapId,
    pub(crate) rules: Arc<SourceRules>,
    pub(crate) has_turns: bool,
    /// The watermark of each range before the batch.
    pub(crate) watermarks: SmallVec<[Offset; 4]>,
    /// The index of the next record to admit.
    pub(crate) next: u32,
    /// The records that are admitted and not yet appended, in order.
    pub(crate) waiting: VecDeque<OpId>,
    /// The next record cannot wait in line, and is admitted when all before it are appended.
    pub(crate) is_postponed: bool,
    /// The reason why the batch ends before its record `next`.
    pub(crate) stop: Option<Stop>,
    /// Whether a record has come too late to get its rolling features.
    pub(crate) too_late: bool,
    pub(crate) counts: RecordCounts,
}

#[derive(Debug)]
pub(crate) enum Stop {
    Failed(Error),
    /// A sweep has taken its step, and goes on when its record is sent again.
    Yielded,
}

impl Ingestion {
    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// The parked records, in order.
    pub(crate) fn line(&self) -> impl Iterator<Item = OpId> {
        self.running.iter().flat_map(|run| run.waiting.iter().copied())
    }

    /// Drops the sweeps of the splits that take no batches any more, and gives running batches the rules for
    /// the new schemas.
    pub(crate) fn cut_over(&mut self, view: &View) {
        for run in &mut self.running {
            if let Some(split) = run.batch.splits(view).flatten().next() {
                run.rules = split.rules.clone();
            }
        }
        self.sweeps.retain(|id, _| view.splits.get(id).is_some_and(|split| split.resource_version.is_some()));
    }

    /// The record with this index in the batch of an operation, and the rules of its source.
    pub(crate) fn record(&self, op: &Operation, index: u32) -> (&SourceRecord, &SourceRules) {
        let run = self.running.iter().find(|run| run.origin == op.request.origin);
        let run = run.expect("a batch outlives its records");
        (&run.batch.records[index as usize], &run.rules)
    }

    /// Refuses a retried record whose key has changed since its letter was judged (rule 100).
    #[inline]
    pub(crate) fn check_guard(&self, op: &Operation, log: &LogWriter<'_>) -> Result<()> {
        let Issuer::Source(0) = op.issuer else { return Ok(()) };
        let Some(guard) = &self.record(op, 0).0.guard else { return Ok(()) };
        let stored = log.latest_by_key(op.request.map, op.request.key.packed());
        if stored.as_ref().map(Record::row_version) == guard.expected || Mutant::IgnoresRetryGuard.is_on() {
            return Ok(());
        }
        Err(Error::conflict("the row has changed during the retry").hint("retry again"))
    }

    fn run_of(&mut self, record: &Operation) -> &mut Run {
        let run = self.running.iter_mut().find(|run| run.origin == record.request.origin);
        run.expect("a batch outlives its records")
    }

    /// Whether no earlier record of its batch is parked.
    pub(crate) fn is_next(&self, record: &Operation) -> bool {
        let run = self.running.iter().find(|run| run.origin == record.request.origin);
        run.and_then(|run| run.waiting.front()).is_none_or(|first| Some(*first) == record.id)
            || Mutant::AppendsAsScored.is_on()
    }

    /// Takes back the admission of a new record that cannot wait in line, if earlier ones are parked. It has
    /// changed nothing, and is admitted again when they are appended.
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

impl Run {
    /// Takes a record out of the line. Returns the one behind it.
    fn leave(&mut self, id: OpId) -> Option<OpId> {
        let index = self.waiting.iter().position(|waiting| *waiting == id)?;
        self.waiting.remove(index);
        self.waiting.get(index).copied()
    }
}

impl WritePath<'_> {
    /// Completes the record with this index: appends its changes together with its watermark, or stops the
    /// batch before it.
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
        let Completion { answer, changes, is_late, differing_column, .. } = completion;
        self.table.ingestion.has_progressed = true;
        let run = self.table.ingestion.run_of(op);
        let successor = op.id.and_then(|id| run.leave(id));
        let record = &run.batch.records[index as usize];
        if matches!(record.op, RecordOp::Sweep) {
            // A removal fails only if its map was dropped.
            if !changes.is_empty() {
                self.log.append(NewEntry { changes, ..NewEntry::default() }, effects);
            }
            return;
        }
        run.too_late |= matches!((&record.op, &answer), (RecordOp::Put(_) | RecordOp::Replace(_), Ok(outcome)) if outcome.too_late);
        let refusal = match answer {
            Ok(outcome) if !outcome.applied && matches!(record.op, RecordOp::Update(_)) => {
                Some(Error::not_found("there is no row to update").hint(
                    "the record may have come before its row: `embergrid connector retry` sends it again",
                ))
            }
            answer => answer.err().map(|error| *error),
        };
        let Some(error) = refusal.filter(|_| !Mutant::GoesOnAfterRefusal.is_on()) else {
            if let Some(map) = self.view.maps.get(&run.map) {
                run.counts.note(record, &run.rules, &changes, map, &self.log);
            }
            run.counts.late += u32::from(is_late);

            // A delete also clears a label such as `loss`. If windows have counted that, it stays, which is
            // nothing to report.
            if let Some(column) = differing_column
                && record.op != RecordOp::Remove
            {
                run.counts.differing += 1;
                run.counts.differing_column = u16::try_from(column).ok();
            }
            return append_record(&mut self.log, record, changes, effects);
        };
        // The origin still has the row of a dead letter (rule 98).
        if is_refusal(&error)
            && let Some(mark) = run.rules.mark(record.split).filter(|_| !Mutant::SweepsRefusedRows.is_on())
            && let Some(kept) = keep_row(run.map, self.log.latest_by_key(run.map, record.key.packed()), mark)
        {
            self.log.append(NewEntry::of(kept), effects);
        }
        if index < run.next {
            (run.next, run.stop) = (index, Some(Stop::Failed(error.clone())));
        }
        // The later records fail in turn. None of them is an event.
        if let Some(successor) = successor {
            self.table.wake_next(successor, Wake::Failed(Box::new(error)));
        }
    }
}

/// Appends the changes of a record, together with its watermark.
#[inline]
pub(crate) fn append_record(
    log: &mut LogWriter<'_>,
    record: &SourceRecord,
    mut changes: Changes,
    effects: &mut Vec<Effect>,
) {
    if let Some((raised, _)) = Positions(log).raise(MapId::WATERMARKS, record.split.0, &record.offset) {
        changes.push(raised);
    }
    log.append(NewEntry { changes, delivery_wait_us: DELIVERY_WAIT_US, ..NewEntry::default() }, effects);
}
