//! Barriers: a job waits for a condition at the primary, and for the commit of all log entries up to then
//! (protocol rule 90).
//!
//! A job reads only committed rows, so it passes a barrier before it reads. The primary keeps no waiting
//! jobs. While the condition does not hold, it answers `unavailable`, and the job asks again. Otherwise the
//! answer is the *position* at which the barrier was reached, which a later barrier can refer to. Like every
//! reply to a job, it is sent when all earlier entries have committed.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::{Error, Result, RowVersion};

use super::results::{BatchChanges, outdated};
use crate::partition::{
    messages::{
        barrier::{Barrier, BarrierPosition},
        reply::WorkReply,
    },
    request::OpId,
    view::MapView,
    write::WritePath,
};

impl WritePath<'_> {
    /// The reply to a barrier whose condition holds. `known` is the map as the job knows it.
    pub(super) fn barrier(&self, known: &MapView, barrier: Barrier) -> Result<BatchChanges> {
        self.check_barrier(known, barrier)?;

        // This barrier asks for the *horizons* in place of a position: the latest event times among the
        // expired rows, by which a job knows that rows are missing.
        if matches!(barrier, Barrier::Horizons) {
            let horizons = self.horizons(known);
            return Ok(BatchChanges { reply: WorkReply::Horizons(horizons), ..BatchChanges::default() });
        }

        // A position names the last entry of the log, and the last write that has begun.
        let reached =
            BarrierPosition { version: RowVersion(self.log.head.seq.0), operation: self.table.last_id().0 };
        Ok(BatchChanges { reply: WorkReply::Reached(reached), ..BatchChanges::default() })
    }

    /// Fails unless the condition of a barrier holds.
    fn check_barrier(&self, known: &MapView, barrier: Barrier) -> Result<()> {
        match barrier {
            Barrier::Committed | Barrier::Horizons => {}
            Barrier::Definition => {
                if !self.amendable(known)?.scores_like(known) {
                    return Err(outdated());
                }
            }
            Barrier::Delivered(upto) => {
                if !self.log.maintenance.outbox.has_delivered(known.map.id, upto.version) {
                    return Err(Error::unavailable(
                        "events have not reached the partitions of their entities",
                    ));
                }
            }
            Barrier::Finished(upto) => {
                let view = self.unchanged(known)?;
                if self.table.has_parked(view.map.id, OpId(upto.operation)) {
                    return Err(Error::unavailable("earlier writes are still under way"));
                }
            }
            Barrier::Idle(job) => {
                if !self.view.updates.contains_key(&job) || self.table.updates.has_batch(job) {
                    return Err(Error::unavailable("the job is not running, or has another batch under way"));
                }
            }
        }
        Ok(())
    }
}
