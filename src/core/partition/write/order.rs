//! The stage `Order`: scores come in any order, but the events of an entity (protocol rule 30) and the
//! records of a batch (rule 71) are appended in the order of their admission.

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
        if !self.has_turn(op, &write) {
            return Next::Wait { stage: Stage::Order(write), until_us: None };
        }
        if let Some((event, id)) = write.event.as_ref().zip(op.id)
            && let Some(next) = self.log.head.entities.dequeue(op.request.map, event, id)
        {
            self.table.wake_next(next, Wake::Turn);
        }
        Next::Go(Stage::Assemble(write))
    }

    /// Whether no earlier write of its entity or its batch is parked.
    #[inline]
    pub(super) fn has_turn(&self, op: &Operation, write: &Write) -> bool {
        let first =
            write.event.as_ref().and_then(|event| self.log.head.entities.first(op.request.map, event));
        (first.is_none() || first == op.id || Mutant::EventsOvertake.is_on())
            && (!op.policy.is_batched || self.table.ingestion.is_next(op))
    }
}

impl OperationTable {
    /// Whether an operation is parked in the stage `Order`.
    pub(crate) fn awaits_turn(&self, id: OpId) -> bool {
        matches!(self.parked.get(&id), Some(Parked { stage: Stage::Order(_), .. }))
    }
}
