//! The running batches of sources, and the end of each of their records (protocol rules 69 to 71).
//!
//! A source connector reads *splits*: ordered sequences of records, such as the partitions of a topic. For
//! each split, a partition keeps a *watermark*, the offset of the last record that it has applied, and skips
//! the records up to it. The entry that writes a record's row also raises the watermark, so each record is
//! applied exactly once.
//!
//! That works only if the records are appended in order and without gaps. But the records of a batch are
//! scored in parallel. So those that are parked stand in a *line*, and are appended in the order of their
//! admission. The first record that is rejected stops the batch, and all behind it in the line fail too.
//!
//! The [producer](crate::partition::producers) of sources begins and ends the batches, and admits their
//! records.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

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
            source_batch::{RecordCounts, RecordOp, SourceBatch, SourceRecord, is_rejection},
        },
        replica::entry::Changes,
        request::{OpId, ReplyTo},
        view::{View, sources::SourceRules},
        write::{WritePath, append::Completion, operation::Operation, policy::Issuer, wake::Wake},
    },
    store::Record,
};

/// The batches of a primary.
#[derive(Debug, Default)]
pub(crate) struct Ingestion {
    /// The batches that run. No two share a split or a reply address.
    pub(crate) running: Vec<Run>,
    /// The batches that wait until they may run, with their reply addresses.
    pub(crate) queued: VecDeque<(ReplyTo, SourceBatch)>,
    /// Whether a record or a batch has ended, which may unblock another batch.
    pub(crate) has_progressed: bool,
    /// The unfinished sweeps, which outlive their batches. After a *resync*, in which a source reads its
    /// whole table again, a sweep removes the rows that are gone from the table.
    pub(crate) sweeps: BTreeMap<SplitId, Sweep>,
}

/// A batch in progress.
#[derive(Debug)]
pub(crate) struct Run {
    /// The reply address. The operations of its records carry it too, and find their batch by it.
    pub(crate) reply_to: ReplyTo,
    pub(crate) batch: SourceBatch,
    pub(crate) map: MapId,
    pub(crate) rules: Arc<SourceRules>,
    /// Whether any record has ranks, which order its context reads among those of other records (rule 93).
    pub(crate) has_ranks: bool,
    /// The watermark of each range before the batch.
    pub(crate) watermarks: SmallVec<Offset, 4>,
    /// The index of the next record to admit.
    pub(crate) next: u32,
    /// The line: the records that are admitted and not yet appended, in order.
    pub(crate) waiting: VecDeque<OpId>,
    /// Whether the next record cannot wait in line, and is admitted only when all before it are appended.
    pub(crate) is_postponed: bool,
    /// The reason why the batch ends before its record `next`.
    pub(crate) stop: Option<Stop>,
    /// Whether a record has come too late to get its rolling features.
    pub(crate) too_late: bool,
    pub(crate) counts: RecordCounts,
}

/// The reason why a batch ends early.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The next record was rejected, or the partition can take no records now.
    Failed(Error),
    /// A sweep has taken one bounded step, and goes on when its record is sent again.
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

    /// Adapts to a new catalog version: gives running batches the rules for the new schemas, and drops the
    /// sweeps of the splits that take no batches any more.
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
        let run = self.running.iter().find(|run| run.reply_to == op.request.reply_to);
        let run = run.expect("a batch outlives its records");
        (&run.batch.records[index as usize], &run.rules)
    }

    /// Rejects the retry of a dead letter (a record that the source had given up) if its row has changed
    /// since the retry was judged safe (rule 100). Such a record is alone in its batch.
    #[inline]
    pub(crate) fn check_guard(&self, op: &Operation, log: &LogWriter<'_>) -> Result<()> {
        let Issuer::Source(0) = op.issuer else { return Ok(()) };
        let (record, _) = self.record(op, 0);
        let Some(guard) = &record.guard else { return Ok(()) };

        let stored = log.latest_by_key(op.request.map, op.request.key.packed());
        if stored.as_ref().map(Record::row_version) == guard.expected || Mutant::IgnoresRetryGuard.is_on() {
            return Ok(());
        }
        Err(Error::conflict("the row has changed during the retry").hint("retry again"))
    }

    /// The batch to which the operation of a record belongs.
    fn run_of(&mut self, record: &Operation) -> &mut Run {
        let run = self.running.iter_mut().find(|run| run.reply_to == record.request.reply_to);
        run.expect("a batch outlives its records")
    }

    /// Whether no earlier record of its batch is parked.
    pub(crate) fn is_next(&self, record: &Operation) -> bool {
        let run = self.running.iter().find(|run| run.reply_to == record.request.reply_to);
        match run.and_then(|run| run.waiting.front()) {
            Some(first) => record.id == Some(*first) || Mutant::AppendsAsScored.is_on(),
            None => true,
        }
    }

    /// Takes back the admission of a new record if earlier ones are parked, and returns whether it did.
    ///
    /// This is for a record that cannot wait in line: its key is locked, or it is complete without a wait and
    /// would overtake the others. It has changed nothing yet, and is admitted again when they are appended.
    pub(crate) fn postpone_if_behind(&mut self, record: &Operation) -> bool {
        let run = self.run_of(record);
        let is_in_line = record.id.is_some();
        if is_in_line || run.waiting.is_empty() {
            return false;
        }

        run.next -= 1;
        run.is_postponed = true;
        true
    }

    /// Puts a record in line.
    pub(crate) fn enqueue(&mut self, record: &Operation, id: OpId) {
        self.run_of(record).waiting.push_back(id);
    }

    /// The reply addresses of all batches that have no reply yet.
    pub(crate) fn reply_addresses(&self) -> impl Iterator<Item = ReplyTo> {
        self.running.iter().map(|run| run.reply_to).chain(self.queued.iter().map(|(reply_to, _)| *reply_to))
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

        // A sweep starts one operation for each row that it removes. Only its end raises the watermark. A
        // removal fails only if its map was dropped, so the answer does not matter.
        if matches!(record.op, RecordOp::Sweep) {
            if !changes.is_empty() {
                self.log.append(NewEntry { changes, ..NewEntry::default() }, effects);
            }
            return;
        }

        let writes_row = matches!(record.op, RecordOp::Put(_) | RecordOp::Replace(_));
        if writes_row && answer.as_ref().is_ok_and(|outcome| outcome.too_late) {
            run.too_late = true;
        }

        let is_queued = answer.as_ref().is_ok_and(|outcome| outcome.queued);
        let rejection = match answer {
            // An update without a row is rejected, so that it is kept as a dead letter instead of being lost.
            Ok(outcome) if !outcome.applied && !is_queued && matches!(record.op, RecordOp::Update(_)) => {
                Some(Error::not_found("there is no row to update").hint(
                    "the record may have come before its row: `embergrid connector retry` sends it again",
                ))
            }
            Ok(_) => None,
            Err(error) => Some(*error),
        };
        if let Some(error) = rejection
            && !Mutant::GoesOnAfterRejection.is_on()
        {
            return self.stop_batch(op, index, successor, error, effects);
        }

        if is_queued {
            run.counts.note_queued(record);
        } else if let Some(map) = self.view.maps.get(&run.map) {
            run.counts.note(record, &run.rules, &changes, map, &self.log);
        }
        if is_late {
            run.counts.late += 1;
        }
        // A record that differs from its stored event in a column that is fixed is reported. A delete is
        // exempt: it also clears a label such as `loss`, and it is normal that the label stays if windows
        // have counted it.
        if let Some(column) = differing_column
            && record.op != RecordOp::Remove
        {
            run.counts.differing += 1;
            run.counts.differing_column = u16::try_from(column).ok();
        }

        append_record(&mut self.log, record, changes, effects);
    }

    /// Stops a batch before its record `index`, which has failed. `successor` is the record behind it in the
    /// line.
    fn stop_batch(
        &mut self,
        op: &Operation,
        index: u32,
        successor: Option<OpId>,
        error: Error,
        effects: &mut Vec<Effect>,
    ) {
        let run = self.table.ingestion.run_of(op);
        let record = &run.batch.records[index as usize];

        // The record becomes a dead letter, but the upstream table still has its row. So the stored row gets
        // the new source tag, which says that this split has seen it. Otherwise a resync would sweep it away
        // (rule 98).
        if is_rejection(&error)
            && let Some(source_tag) = run.rules.source_tag(record.split)
            && !Mutant::SweepsRejectedRows.is_on()
            && let Some(kept) =
                keep_row(run.map, self.log.latest_by_key(run.map, record.key.packed()), source_tag)
        {
            self.log.append(NewEntry::of(kept), effects);
        }

        // The batch ends at the first record that fails, and not at those that fail because of it.
        if index < run.next {
            run.next = index;
            run.stop = Some(Stop::Failed(error.clone()));
        }

        // The later records fail one after the other. None of them is an admitted event, because no event is
        // admitted behind a record that may still be rejected.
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
