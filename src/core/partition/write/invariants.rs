//! The invariants of parked operations. The simulator and the unit tests check them between inputs.
//!
//! A parked operation is one that waits in a stage of the write path. Its id is entered in several
//! structures: key locks, timers, score requests and queues. An id that is left behind in one of them would
//! block other writes for ever, and an operation that is in none would never wake up.

use std::collections::BTreeSet;

use super::{Stage, WritePath, parking::Parked};

impl WritePath<'_> {
    /// Panics if a lock, a timer, a ticket or a place in a queue has no parked owner, or if nothing will wake
    /// an operation.
    pub(crate) fn assert_invariants(&self) {
        let table = &*self.table;
        assert!(table.ready.is_empty(), "the run queue is not drained");

        // The first operation in a key's queue holds the lock, and all others wait in the stage `Lock`.
        for (key, queue) in table.locks.queues() {
            for (index, id) in queue.iter().enumerate() {
                let parked = table.parked.get(id).expect("a lock has a parked owner");
                assert_eq!(parked.op.lock_key(), key, "an operation has locked another key");
                assert_eq!(
                    matches!(parked.stage, Stage::Lock),
                    index > 0,
                    "only the holder of a lock is past it"
                );
            }
        }

        // The queue of timers has exactly the deadlines of the parked operations.
        let timers: BTreeSet<_> =
            table.parked.iter().filter_map(|(id, parked)| Some((parked.until_us?, *id))).collect();
        assert_eq!(timers, table.deadlines.keys().collect::<BTreeSet<_>>(), "a timer has a parked owner");

        // Every score request and every place in a queue belongs to a parked operation.
        for (ticket, id) in self.log.score_requests.of_operations() {
            let binding = table.write(id).and_then(|write| write.scores.binding(ticket));
            assert!(binding.is_some(), "a ticket has no waiter");
        }
        for id in self.log.head.entities.queued() {
            assert!(
                table.write(id).is_some_and(|write| write.event.is_some()),
                "a queued event is not parked"
            );
        }
        assert!(
            table.ingestion.line().all(|id| table.parked.contains_key(&id)),
            "a queued record is not parked"
        );
        assert!(
            table.awaiting_memory.iter().all(|id| table.parked.contains_key(id)),
            "a write that waits for memory is not parked"
        );

        // No operation is still parked although its wait is over.
        for Parked { op, stage, until_us } in table.parked.values() {
            let is_blocked = match stage {
                Stage::Lock => !table.locks.is_free(op.lock_key()),
                Stage::Process(_) => op.output.is_none(),
                Stage::Feedback(write) => self.is_behind_event(op, write),
                Stage::Score(write) => !write.scores.is_complete(),
                Stage::Order(write) => !self.may_proceed(op, write),
                _ => until_us.is_some(),
            };
            assert!(is_blocked, "operation {:?} is parked, and waits for nothing", op.id);
        }
    }
}
