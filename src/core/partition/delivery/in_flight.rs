//! The soft state that reads leave at their target, and its timeout (protocol rules 92 and 93).
//!
//! A write may take any time, so a pending event does not expire by its age. The target inquires about it at
//! its source, and drops it only if that stops confirming it.

use embergrid_types::{MapId, PartitionId, Seq};

use super::{pending::PendingEvents, turns::Turns};
use crate::partition::messages::{
    effect::Effect,
    exchange::{Exchange, OutboxEvent},
};

/// The interval of sweeps, in microseconds.
const SWEEP_US: u64 = 1_000_000;
/// The turns of a batch are dropped after so many microseconds without a message.
const IDLE_BATCH_US: u64 = 5_000_000;

/// A primary's knowledge of the writes in flight at other partitions. A new primary starts without any.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    pub(crate) pending: PendingEvents,
    pub(crate) turns: Turns,
    /// The time of the next sweep; none if the last one has left nothing.
    pub(crate) sweep_us: Option<u64>,
}

impl InFlight {
    pub(crate) fn schedule_sweep(&mut self, now_us: u64) {
        self.sweep_us.get_or_insert(now_us + SWEEP_US);
    }

    /// Notes an event that the entry `seq` will fold.
    pub(crate) fn note_delivery(&mut self, map: MapId, from: PartitionId, event: &OutboxEvent, seq: Seq) {
        self.pending.note_delivery(map, from, event, seq);
        self.turns.note_delivery(map, event);
    }

    /// If a sweep is due, drops the state that has timed out, and inquires about old events.
    pub(crate) fn sweep(&mut self, now_us: u64, effects: &mut Vec<Effect>) {
        if self.sweep_us.take_if(|due_us| *due_us <= now_us).is_none() {
            return;
        }
        self.turns.evict(now_us.saturating_sub(IDLE_BATCH_US));
        for ((source, map), rows) in self.pending.sweep() {
            effects.push(Effect::exchange(source, Exchange::Inquire(map, rows)));
        }
        if !self.pending.is_empty() || !self.turns.is_empty() {
            self.schedule_sweep(now_us);
        }
    }
}
