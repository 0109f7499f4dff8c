//! Barriers: a job waits for a condition at the primary, and for the commit of all entries up to then (protocol rule 90).

use embergrid_base::{
    row::{RowRef, enrichment::ContextStatus},
    types::{Error, JobId, MapId, Result, RowVersion},
};
use serde::{Deserialize, Serialize};

use super::results::outdated;
use crate::{
    enrich::Enricher,
    partition::{
        MapView,
        write::{WritePath, key_locks::OpId},
    },
};

/// The condition of a barrier. While it does not hold, the reply is `unavailable`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Barrier {
    /// None: it only waits for the commit.
    Committed,
    /// The partition has the job's definition of the map and its bindings, no write of an older one is under way, and there is
    /// memory for amendments.
    Definition,
    /// The map's events up to the version of an earlier barrier are delivered.
    Delivered(RowVersion),
    /// No row has expired that the windows of this map or section still count. Otherwise the reply is `invalid`.
    Unexpired(MapId),
    /// The partition knows this update job, and has no batch of it under way.
    Idle(JobId),
    /// The partition has the job's definition of the map, and the operations on it have ended, up to an earlier
    /// [last one](super::batch::JobWork::LastOperation).
    Finished(u64),
}

impl WritePath<'_> {
    pub(super) fn check_barrier(&self, known: &MapView, barrier: Barrier) -> Result<()> {
        let (waits, reason) = match barrier {
            Barrier::Committed => return Ok(()),
            Barrier::Definition if !self.amendable(known)?.scores_like(known) => return Err(outdated()),
            Barrier::Definition => (
                self.has_older_events(known.map.id)
                    || known.enricher.as_ref().is_some_and(|enricher| self.has_older_writes(enricher)),
                "writes from before the map's last change are still under way",
            ),
            Barrier::Unexpired(id) => return self.check_unexpired(known, id),
            Barrier::Delivered(upto) => (
                !self.log.maintenance.outbox.has_delivered(known.map.id, upto),
                "events have not reached the partitions of their entities",
            ),
            Barrier::Finished(upto) => (
                self.table.has_parked(self.unchanged(known)?.map.id, OpId(upto)),
                "earlier writes are still under way",
            ),
            Barrier::Idle(job) => (
                !self.view.updates.contains_key(&job) || self.table.updates.has_batch(job),
                "the job is not running, or has another batch under way",
            ),
        };
        if waits { Err(Error::unavailable(reason)) } else { Ok(()) }
    }

    /// Whether an event waits that has read its rolling features under an earlier definition.
    fn has_older_events(&self, map: MapId) -> bool {
        let mut events =
            self.table.writes().filter_map(|(_, of, write)| write.event.as_ref().filter(|_| of == map));
        events.any(|event| Some(&event.definition) != self.log.head.definitions.get(&map))
    }

    /// Whether an event waits that was admitted before the last cut-over. Other writes are prepared again at a cut-over.
    fn has_older_writes(&self, enricher: &Enricher) -> bool {
        let is_older = |row: RowRef<'_>| {
            let (progress, is_pending) =
                (enricher.progress_of(row), enricher.status(row) == Some(ContextStatus::Pending));
            progress.sent < enricher.progress.sent
                || (progress.filled < enricher.progress.filled && !is_pending)
        };
        let parked = self.table.writes().filter(|(_, map, _)| *map == enricher.map);
        let mut events = parked.map(|(.., write)| write).filter(|write| write.event.is_some());
        enricher.active().next().is_some()
            && events.any(|write| RowRef::trusted(&enricher.schema, &write.value).is_ok_and(is_older))
    }
}
