//! The stage `Lock`: one operation at a time on each key, in order of arrival.

use super::{Next, Stage, WritePath, operation::Operation};

impl WritePath<'_> {
    /// Passes if the key is free. The lock is only taken when an operation is parked: until then, nothing
    /// else runs.
    #[inline]
    pub(super) fn lock(&mut self, op: &Operation) -> Next {
        if self.table.locks.is_free(op.lock_key()) {
            Next::Go(Stage::Resolve)
        } else if op.policy.is_batched && self.table.ingestion.postpone_if_behind(op) {
            Next::Done
        } else {
            Next::Wait { stage: Stage::Lock, until_us: op.request.deadline_us }
        }
    }
}
