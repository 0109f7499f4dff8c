//! Client operations in progress: those that wait, and how each of them ends.

use std::collections::BTreeSet;

use embergrid_base::{
    mutant::Mutant,
    types::{Error, RowVersion},
};
use smallvec::{SmallVec, smallvec};

use super::{
    key_locks::{KeyLocks, OpId},
    operation::{Issuer, Lifetime, Operation, UnscoredWrite, outcome},
    predecessors::Predecessors,
};
use crate::{
    partition::{
        Answer, Answered, Change, Effect, HistoryChange, Outcome, Request,
        delivery::outbox::Outgoing,
        int_map::IntMap,
        primary::{
            admission::Cost,
            entities::AdmittedEvent,
            log_writer::{LogWriter, NewEntry},
            pending::PendingReply,
        },
        producers::{source::Ingestion, update::Updates},
    },
    store::{Lineage, Parts, Record},
};

/// The operations that could not be completed at once.
#[derive(Debug, Default)]
pub(crate) struct OperationTable {
    pub(crate) locks: KeyLocks,
    /// Operations that wait for a key lock, for their processor, for their context or for scores.
    pub(crate) waiting: IntMap<OpId, WaitingOperation>,
    pub(crate) deadlines: BTreeSet<(u64, OpId)>,
    /// Operations that have got their key locks and are yet to run, in order of arrival.
    pub(crate) runnable: Vec<OpId>,
    pub(crate) predecessors: Predecessors,
    pub(crate) ingestion: Ingestion,
    pub(crate) updates: Updates,
    last_id: u64,
}

/// A parked operation.
#[derive(Debug)]
pub(crate) struct WaitingOperation {
    pub(crate) op: Operation,
    pub(crate) deadline_us: Option<u64>,
    /// None while the operation waits for its key lock or its processor.
    pub(crate) scoring: Option<UnscoredWrite>,
}

/// The result of an operation, and how it is stored.
#[derive(Debug)]
pub(crate) enum Completion {
    /// Nothing changes.
    Answer(Answer),
    /// The row changes to a value that the client knows.
    Change(Change),
    /// The row changes, and the reply carries the new row with its scores.
    Scored(Change),
    /// The same, and this event is folded into the history of the row's entity.
    Event(Change, Box<AdmittedEvent>),
    /// As `Scored`, for a put that replaces a row with rolling features.
    Overwrite { change: Change, too_late: bool },
}

impl Completion {
    pub(crate) fn refusal(error: Error) -> Self {
        Completion::Answer(Err(Box::new(error)))
    }

    /// Whether it is a refusal after which the client may try again.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Completion::Answer(Err(error)) if error.is_transient())
    }
}

impl OperationTable {
    pub(crate) fn new_id(&mut self) -> OpId {
        self.last_id += 1;
        OpId(self.last_id)
    }

    pub(crate) fn next_deadline_us(&self) -> Option<u64> {
        self.deadlines.first().map(|(deadline_us, _)| *deadline_us)
    }
}

/// Parks, resumes and completes operations.
pub(crate) struct Operations<'a> {
    pub(crate) log: LogWriter<'a>,
    pub(crate) table: &'a mut OperationTable,
}

impl Operations<'_> {
    /// Lets an operation wait. It counts against the admission limits meanwhile.
    pub(crate) fn park(&mut self, id: OpId, waiting: WaitingOperation) {
        if let Some(request) = waiting.op.request.id {
            self.log.state.sessions.start(request, id);
        }
        if let Some(deadline_us) = waiting.deadline_us {
            self.table.deadlines.insert((deadline_us, id));
        }
        self.log.admission.enter(Cost::of(&waiting.op.request));
        self.table.waiting.insert(id, waiting);
    }

    /// Takes back a parked operation, which keeps its key lock. Scores that it still waits for are cancelled.
    pub(crate) fn unpark(&mut self, id: OpId) -> Option<WaitingOperation> {
        let waiting = self.table.waiting.remove(&id)?;
        if let Some(deadline_us) = waiting.deadline_us {
            self.table.deadlines.remove(&(deadline_us, id));
        }
        self.log.admission.leave(Cost::of(&waiting.op.request));
        if let Some(scoring) = &waiting.scoring {
            self.log.score_requests.cancel(&scoring.scores);
        }
        Some(waiting)
    }

    /// The record that the next entry writes for an operation.
    pub(crate) fn new_record<'r>(
        &self,
        op: &'r Operation,
        value: &'r [u8],
        lifetime: Lifetime,
        unscored: bool,
        lineage: SmallVec<[Lineage<'r>; 2]>,
    ) -> Record {
        Record::new(&Parts {
            key: op.request.key.packed(),
            value,
            row_version: RowVersion(self.log.next_seq().0),
            expires_at: match lifetime {
                Lifetime::New(ttl) => self.log.expires_at(ttl),
                Lifetime::Kept(expires_at) => expires_at,
            },
            unscored,
            lineage,
        })
    }

    /// Completes an operation: appends its entry and releases the key lock that it holds under `held`.
    pub(crate) fn complete(
        &mut self,
        op: Operation,
        held: Option<OpId>,
        completion: Completion,
        effects: &mut Vec<Effect>,
    ) {
        self.complete_with(op, held, completion, Outgoing::default(), effects);
    }

    /// The same for a write with events for other partitions. They commit with its row, or not at all.
    pub(crate) fn complete_with(
        &mut self,
        op: Operation,
        held: Option<OpId>,
        completion: Completion,
        outgoing: Outgoing,
        effects: &mut Vec<Effect>,
    ) {
        let answer_to = |change: &Change, show_record| Ok(outcome(&op.request.op, change, show_record));
        let (answer, mut changes): (Answer, SmallVec<[Change; 1]>) = match completion {
            Completion::Answer(answer) => (answer, SmallVec::new()),
            Completion::Change(change) => (answer_to(&change, false), smallvec![change]),
            Completion::Scored(change) => (answer_to(&change, true), smallvec![change]),
            Completion::Overwrite { change, too_late } => (
                answer_to(&change, true).map(|outcome| Outcome { too_late, overwrote: true, ..outcome }),
                smallvec![change],
            ),
            Completion::Event(change, admitted) => {
                let AdmittedEvent { event, is_too_late: too_late, .. } = *admitted;
                let event = Change::History { map: op.request.map, change: HistoryChange::Event(event) };
                (
                    answer_to(&change, true).map(|outcome| Outcome { too_late, ..outcome }),
                    smallvec![change, event],
                )
            }
        };
        if !outgoing.events.is_empty() && !changes.is_empty() {
            changes.extend(self.log.enqueue(op.request.map, &outgoing.events));
        }
        let is_unscored = matches!(changes.first(), Some(Change::Put { new, .. }) if new.unscored());
        let live_row =
            (is_unscored && !op.request.op.is_history()).then(|| (op.request.map, op.request.key.clone()));
        match op.issuer {
            Issuer::Client => self.complete_request(op, held, answer, changes, outgoing, effects),
            Issuer::Source(index) => self.complete_record(index, held, answer, changes, effects),
            Issuer::Job(job) => self.complete_update((job, &op), held, answer, changes, effects),
        }
        if let Some(row) = live_row {
            self.log.maintenance.rescoring.mark_live(&row);
        }
    }

    /// Appends the changes of a client's request, with its replies.
    fn complete_request(
        &mut self,
        op: Operation,
        held: Option<OpId>,
        mut answer: Answer,
        changes: SmallVec<[Change; 1]>,
        outgoing: Outgoing,
        effects: &mut Vec<Effect>,
    ) {
        if let (Some(output), Ok(outcome)) = (op.output, &mut answer) {
            outcome.value = output.value;
        }
        let cost = Cost::of(&op.request);
        let Request { origin, id, acknowledged_below, fingerprint, .. } = *op.request;
        // A session gives a request up at its deadline. The client of a key retries it.
        let is_retried = |error: &Error| !error.is_final() || (op.request.is_keyed() && error.is_transient());
        let recorded = match id {
            Some(id) if answer.as_ref().is_err_and(|error| is_retried(error)) => {
                self.log.state.sessions.release(id);
                None
            }
            id => id,
        };
        let answered =
            recorded.map(|id| Answered { id, acknowledged_below, fingerprint, answer: answer.clone() });
        let mut replies: SmallVec<[PendingReply; 1]> = SmallVec::new();
        for retry in op.retries {
            replies.push(PendingReply { origin: retry, answer: answer.clone() });
        }
        replies.push(PendingReply { origin, answer });
        if Mutant::RefusesAtOnce.is_on() && replies.iter().any(|reply| reply.answer.is_err()) {
            replies.drain(..).for_each(|reply| reply.send(effects));
        }
        if answered.is_none() && changes.is_empty() {
            // The answer may rest on uncommitted entries, and must not reveal them before they commit (rule 7).
            for reply in replies {
                self.log.head.pending.reply_after_all(reply, effects);
            }
        } else {
            self.log.append(
                NewEntry { answered, changes, replies, cost: Some(cost), delivery_wait_us: outgoing.wait_us },
                effects,
            );
        }
        if let Some(id) = held {
            self.table.locks.release(id, &mut self.table.runnable);
        }
    }
}
