//! The stage `Append`: the last stage of every operation, whether it changes its row or is rejected.
//!
//! The earlier stages end with a [`Completion`]. This one hands it to the code for the operation's
//! [`Issuer`], which appends the changes in one log entry with its own record of progress: a client's answer
//! for retries, a source's offset, or a job's position.

use embergrid_types::Error;
use smallvec::SmallVec;

use super::{Next, Stage, WritePath, operation::Operation, policy::Issuer};
use crate::{
    partition::{
        messages::effect::Effect,
        replica::entry::{Answer, Change, Changes},
        request::{Op, Outcome},
    },
    store::Record,
};

/// The result of an operation.
#[derive(Debug)]
pub(crate) struct Completion {
    pub(crate) answer: Answer,
    /// The change of the row, followed by its events; empty if nothing changes.
    pub(crate) changes: Changes,
    /// The longest wait of a client's reply for the delivery of those events, in microseconds.
    pub(crate) delivery_wait_us: u64,
    /// Whether the write's event is older than its entity's newest, but not too late to get its features.
    pub(crate) is_late: bool,
    /// The first column in which a source's record differs from the stored event although it may not change
    /// it. The stored value stays.
    pub(crate) differing_column: Option<usize>,
}

impl Completion {
    /// An answer that changes nothing.
    pub(super) fn answer(answer: Answer) -> Self {
        Completion {
            answer,
            changes: Changes::new(),
            delivery_wait_us: 0,
            is_late: false,
            differing_column: None,
        }
    }

    #[cold]
    pub(super) fn rejection(error: Error) -> Self {
        Completion::answer(Err(Box::new(error)))
    }

    /// A change of the row alone.
    #[inline]
    pub(super) fn change(op: &Op, change: Change) -> Self {
        Completion {
            answer: Ok(applied_outcome(op, &change)),
            changes: SmallVec::from([change]),
            delivery_wait_us: 0,
            is_late: false,
            differing_column: None,
        }
    }

    /// Whether it is a rejection after which the client may try again.
    pub(super) fn is_transient(&self) -> bool {
        self.answer.as_ref().is_err_and(|error| error.is_transient())
    }
}

impl Stage {
    /// The stage of an operation that is rejected.
    pub(super) fn rejection(error: Error) -> Self {
        Stage::Append(Box::new(Completion::rejection(error)))
    }
}

impl WritePath<'_> {
    /// Ends an operation in the way that its issuer needs: see the module head.
    #[inline]
    pub(super) fn append(
        &mut self,
        op: &mut Operation,
        completion: Completion,
        effects: &mut Vec<Effect>,
    ) -> Next {
        let is_unscored =
            matches!(completion.changes.first(), Some(Change::Put { new, .. }) if new.unscored());

        match op.issuer {
            Issuer::Client => self.complete_request(op, completion, effects),
            Issuer::Source(index) => self.complete_record(index, op, completion, effects),
            Issuer::Job(job) => self.complete_update(job, op, completion, effects),
            Issuer::Recall => self.complete_label(op, completion, effects),
        }

        // Appending a row that lacks a score has queued it for scoring in the background. That score belongs
        // to a live write, so drift monitoring is to count it.
        if is_unscored && op.policy.is_sampled {
            self.log.maintenance.rescoring.mark_live(&(op.request.map, op.request.key.clone()));
        }
        Next::Done
    }
}

/// The reply to an operation that makes this change.
#[inline]
pub(super) fn applied_outcome(op: &Op, change: &Change) -> Outcome {
    let want_old = matches!(op, Op::Put { want_old: true, .. } | Op::Remove { want_old: true, .. });
    // The client of an update does not know the row that results.
    let want_new = matches!(op, Op::Update(_));

    let Some((_, old, new)) = change.row() else { return Outcome { applied: true, ..Outcome::default() } };
    Outcome {
        applied: true,
        version: new.map(Record::row_version),
        old: if want_old { old.cloned() } else { None },
        record: if want_new { new.cloned() } else { None },
        ..Outcome::default()
    }
}
