//! The inbox: the deliveries that wait for the end of the tick, and the acknowledgements that wait for a
//! commit (protocol rule 64).

use std::collections::VecDeque;

use embergrid_base::mutant::Mutant;
use embergrid_types::{PartitionId, Seq};

use crate::partition::messages::{
    effect::Effect,
    exchange::{Delivery, Exchange},
};

/// The deliveries that a primary has not yet acknowledged.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    /// The deliveries of this tick, sorted by map and source.
    pub(crate) arrived: Vec<(PartitionId, Delivery)>,
    /// The bytes of their events.
    pub(crate) bytes: usize,
    /// The acknowledgements that wait for the commit of an entry, oldest first.
    pub(crate) acknowledgements: VecDeque<(Seq, PartitionId, Exchange)>,
}

impl Inbox {
    /// Whether deliveries wait for the end of the tick.
    pub(crate) fn has_arrivals(&self) -> bool {
        !self.arrived.is_empty()
    }

    /// Sends the acknowledgements that rest on entries up to `committed`.
    pub(crate) fn acknowledge(&mut self, committed: Seq, effects: &mut Vec<Effect>) {
        let is_due = |seq: Seq| seq <= committed || Mutant::AcknowledgesBeforeCommit.is_on();
        while let Some((_, to, message)) = self.acknowledgements.pop_front_if(|(seq, ..)| is_due(*seq)) {
            effects.push(Effect::exchange(to, message));
        }
    }
}
