//! The state that the context reads of other partitions leave at this one, and its timeouts (protocol rules
//! 92 and 93).
//!
//! Before it is scored, a write in another partition may read a *window state* here: the summary of the
//! recent events of an entity, such as a merchant. Such a read *announces* the event of its write, so that
//! later reads count that event before it is delivered. It may also wait for the reads of earlier rows in its
//! batch. Both kinds of state are soft: they are not replicated, and a periodic sweep drops whatever a failed
//! write has left behind.
//!
//! A write may take any time, so an announced event does not expire by its age. The sweep inquires about it
//! at the partition of the write, and drops it only if that partition stops confirming it.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::{MapId, PartitionId, Seq};

use super::{announced::AnnouncedEvents, ranks::RankCursors};
use crate::partition::messages::{
    effect::Effect,
    exchange::{Exchange, OutboxEvent},
};

/// The interval between two sweeps, in microseconds.
const SWEEP_US: u64 = 1_000_000;
/// The order of a batch's reads is forgotten after this many microseconds without a message for it.
const IDLE_BATCH_US: u64 = 5_000_000;

/// A primary's knowledge of the writes in flight at other partitions. A new primary starts without any.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    /// The events that reads have announced.
    pub(crate) announced: AnnouncedEvents,
    /// The reorder buffer for the reads of batches.
    pub(crate) ranks: RankCursors,
    /// The time of the next sweep. `None` while there is nothing to sweep.
    pub(crate) sweep_us: Option<u64>,
}

impl InFlight {
    /// Schedules a sweep, unless one is scheduled already.
    pub(crate) fn schedule_sweep(&mut self, now_us: u64) {
        self.sweep_us.get_or_insert(now_us + SWEEP_US);
    }

    /// Notes that an event has been delivered, and that the log entry `seq` will fold it into its window
    /// state.
    pub(crate) fn note_delivery(&mut self, map: MapId, from: PartitionId, event: &OutboxEvent, seq: Seq) {
        self.announced.note_delivery(map, from, event, seq);
        self.ranks.note_delivery(map, event);
    }

    /// If a sweep is due, drops the state that has timed out, and inquires about old events.
    pub(crate) fn sweep(&mut self, now_us: u64, effects: &mut Vec<Effect>) {
        match self.sweep_us {
            Some(due_us) if due_us <= now_us => self.sweep_us = None,
            _ => return,
        }

        self.ranks.evict(now_us.saturating_sub(IDLE_BATCH_US));
        for ((source, map), rows) in self.announced.sweep() {
            effects.push(Effect::exchange(source, Exchange::Inquire(map, rows)));
        }

        if !self.announced.is_empty() || !self.ranks.is_empty() {
            self.schedule_sweep(now_us);
        }
    }
}
