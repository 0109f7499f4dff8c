//! The stage `Lock`, the first of a write: one operation at a time on each key, in order of arrival.
//!
//! An operation may be *parked* in a later stage, for example while it waits for its scores. No other write
//! may change its row meanwhile.

use super::{Next, Stage, WritePath, operation::Operation};

impl WritePath<'_> {
    /// Lets the operation go on if its key is free, and otherwise makes it wait.
    ///
    /// This does not take the lock. No other operation runs until this one ends or is parked, so the lock is
    /// only taken then, and an operation that never waits pays nothing for it.
    #[inline]
    pub(super) fn lock(&mut self, op: &Operation) -> Next {
        if self.table.locks.is_free(op.lock_key()) {
            return Next::Go(Stage::Resolve);
        }

        // A source's record cannot wait for its key behind earlier records of its batch. The batch starts it
        // again when those are appended.
        if op.policy.is_batched && self.table.ingestion.postpone_if_behind(op) {
            return Next::Done;
        }

        Next::Wait { stage: Stage::Lock, until_us: op.request.deadline_us }
    }
}
