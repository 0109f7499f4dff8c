//! The inbox of a primary: the deliveries of events from other partitions that it has not acknowledged yet
//! (protocol rule 64).
//!
//! An event, such as a payment, also counts for entities in other partitions, such as its merchant. It is
//! delivered there, and *folded* into (added to) the entity's *window state*, the summary of its recent
//! events.
//!
//! A delivery waits here twice. First it waits for the end of the tick, the worker's current round of
//! messages, when one log entry folds the events of all deliveries. Then its acknowledgement waits until that
//! entry commits, because the sender discards the events that are acknowledged.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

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
    /// The deliveries of this tick, each with the partition that sent it. They are sorted by map and sender.
    pub(crate) arrived: Vec<(PartitionId, Delivery)>,
    /// The work that folding these deliveries takes, measured in bytes of events. Beyond a limit, further
    /// deliveries are ignored until these are folded.
    pub(crate) bytes: usize,
    /// The acknowledgements that wait for a commit, oldest first. Each has the entry that must commit, the
    /// recipient and the message.
    pub(crate) acknowledgements: VecDeque<(Seq, PartitionId, Exchange)>,
}

impl Inbox {
    /// Whether deliveries wait for the end of the tick.
    pub(crate) fn has_arrivals(&self) -> bool {
        !self.arrived.is_empty()
    }

    /// Sends the acknowledgements that have waited for entries up to `committed`.
    pub(crate) fn acknowledge(&mut self, committed: Seq, effects: &mut Vec<Effect>) {
        let is_due = |seq: Seq| seq <= committed || Mutant::AcknowledgesBeforeCommit.is_on();
        while let Some((_, to, message)) = self.acknowledgements.pop_front_if(|(seq, ..)| is_due(*seq)) {
            effects.push(Effect::exchange(to, message));
        }
    }
}
