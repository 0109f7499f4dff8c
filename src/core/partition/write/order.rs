//! The stage `Order`: makes a write wait for its predecessors.
//!
//! Writes are scored in parallel, and their scores come in any order. But two kinds of writes must be
//! appended in the order of their admission:
//!
//! - The events of one entity, such as the payments of a card, because the rolling features of each have
//!   counted the earlier ones. A failover loses only the end of the log, and so no event that a committed one
//!   has counted (protocol rule 30).
//! - The records of one batch of a source, because each raises the offset up to which all records count as
//!   applied (rule 71).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::mutant::Mutant;

use super::{
    Next, Stage, WritePath,
    operation::{Operation, Write},
    parking::{OperationTable, Parked},
    wake::Wake,
};
use crate::partition::request::OpId;

impl WritePath<'_> {
    #[inline]
    pub(super) fn order(&mut self, op: &Operation, write: Box<Write>) -> Next {
        if !self.may_proceed(op, &write) {
            return Next::Wait { stage: Stage::Order(write), until_us: None };
        }

        // An event that was parked leaves its entity's queue. The next one there may go on as soon as this
        // one is appended.
        if let Some(event) = &write.event
            && let Some(id) = op.id
            && let Some(next) = self.log.head.entities.dequeue(op.request.map, event, id)
        {
            self.table.wake_next(next, Wake::Predecessor);
        }
        Next::Go(Stage::Assemble(write))
    }

    /// Whether the write has no predecessor: no earlier write of its entity or its batch is parked.
    #[inline]
    pub(super) fn may_proceed(&self, op: &Operation, write: &Write) -> bool {
        if self.is_behind_event(op, write) && !Mutant::EventsOvertake.is_on() {
            return false;
        }
        !op.policy.is_batched || self.table.ingestion.is_next(op)
    }

    /// Whether the write is an event, and an earlier one of its entity is parked.
    #[inline]
    pub(super) fn is_behind_event(&self, op: &Operation, write: &Write) -> bool {
        let first =
            write.event.as_ref().and_then(|event| self.log.head.entities.first(op.request.map, event));
        first.is_some() && first != op.id
    }
}

impl OperationTable {
    /// Whether an operation is parked in the stage `Feedback` or `Order`.
    pub(crate) fn awaits_predecessor(&self, id: OpId) -> bool {
        matches!(self.parked.get(&id), Some(Parked { stage: Stage::Feedback(_) | Stage::Order(_), .. }))
    }
}
