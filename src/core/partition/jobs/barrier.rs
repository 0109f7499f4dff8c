//! Barriers: a job waits for a condition at the primary, and for the commit of all entries up to then
//! (protocol rule 90).

use embergrid_types::{Error, JobId, MapId, Result, RowVersion};
use serde::{Deserialize, Serialize};

use super::results::{Stored, outdated};
use crate::partition::{
    MapView, WorkReply,
    write::{WritePath, key_locks::OpId},
};

/// The point at which a primary has reached a barrier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The seq of the last entry before it.
    pub version: RowVersion,
    /// The last operation that has had to wait. Its number is valid in this tenure only.
    operation: u64,
}

/// The condition of a barrier. While it does not hold, the reply is `unavailable`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Barrier {
    /// None: it only waits for the commit.
    Committed,
    /// The partition has the job's definition of the map and its bindings, and there is memory for
    /// amendments.
    Definition,
    /// The map's events up to an earlier barrier are delivered.
    Delivered(Mark),
    /// No row has expired that the windows of this map or section still count. Otherwise the reply is
    /// `invalid`.
    Unexpired(MapId),
    /// None. The reply has the [horizons](WorkReply::Horizons) of the map's windows.
    Horizons,
    /// The partition knows this update job, and has no batch of it under way.
    Idle(JobId),
    /// The partition has the job's definition of the map, and the operations on it from before an earlier
    /// barrier have ended.
    Finished(Mark),
}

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
