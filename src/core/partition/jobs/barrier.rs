//! Barriers: a job waits for a condition at the primary, and for the commit of all entries up to then
//! (protocol rule 90).

use embergrid_types::{Error, Result, RowVersion};

use super::results::{Stored, outdated};
use crate::partition::{
    messages::{
        barrier::{Barrier, Mark},
        reply::WorkReply,
    },
    request::OpId,
    view::MapView,
    write::WritePath,
};

impl WritePath<'_> {
    pub(super) fn barrier(&self, known: &MapView, barrier: Barrier) -> Result<Stored> {
        self.check_barrier(known, barrier)?;
        if matches!(barrier, Barrier::Horizons) {
            let horizons = self.horizons(known);
            return Ok(Stored { reply: WorkReply::Horizons(horizons), ..Stored::default() });
        }
        let mark = Mark { version: RowVersion(self.log.head.seq.0), operation: self.table.last_id().0 };
        Ok(Stored { reply: WorkReply::Reached(mark), ..Stored::default() })
    }

    fn check_barrier(&self, known: &MapView, barrier: Barrier) -> Result<()> {
        let (waits, reason) = match barrier {
            Barrier::Definition if !self.amendable(known)?.scores_like(known) => return Err(outdated()),
            Barrier::Committed | Barrier::Definition | Barrier::Horizons => return Ok(()),
            Barrier::Unexpired(id) => return self.check_unexpired(known, id),
            Barrier::Delivered(upto) => (
                !self.log.maintenance.outbox.has_delivered(known.map.id, upto.version),
                "events have not reached the partitions of their entities",
            ),
            Barrier::Finished(upto) => (
                self.table.has_parked(self.unchanged(known)?.map.id, OpId(upto.operation)),
                "earlier writes are still under way",
            ),
            Barrier::Idle(job) => (
                !self.view.updates.contains_key(&job) || self.table.updates.has_batch(job),
                "the job is not running, or has another batch under way",
            ),
        };
        if waits { Err(Error::unavailable(reason)) } else { Ok(()) }
    }
}
