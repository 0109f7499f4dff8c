//! The primary's side of the [seed and the replay](crate::partition::jobs::amend) (protocol rule 67).

use embergrid_base::{
    row::{RowRef, enrichment::ContextStatus},
    types::RowVersion,
};
use smallvec::smallvec;

use super::results::Stored;
use crate::{
    enrich::Enricher,
    partition::{
        AmendStep, Amendment, Change, MapView, Outcome,
        delivery::outbox::outbox_puts,
        write::{WritePath, key_locks::MapKeyHash},
    },
};

/// Takes the steps of a job for one map.
pub(crate) struct Amendments<'a, 'b> {
    pub(crate) path: &'a WritePath<'b>,
    /// The map as the partition has it.
    pub(crate) view: &'a MapView,
    /// Whether the job knows its bindings, which determine the scores that an amendment voids.
    pub(crate) has_same_bindings: bool,
}

impl Amendments<'_, '_> {
    pub(crate) fn take(&self, step: AmendStep) -> Stored {
        let log = &self.path.log;
        match step {
            AmendStep::Barrier => {
                let applied =
                    !self.view.enricher.as_ref().is_some_and(|enricher| self.has_older_writes(enricher));
                let outcome =
                    Outcome { applied, version: Some(RowVersion(log.head.seq.0)), ..Outcome::default() };
                Stored { outcome, ..Stored::new(smallvec![], applied) }
            }
            AmendStep::Rows(amendments) => self.rows(amendments),
            AmendStep::Delivered(upto) => {
                Stored::new(smallvec![], log.maintenance.outbox.has_delivered(self.view.map.id, upto))
            }
        }
    }

    /// Whether an event waits that was admitted before the last cut-over. Other writes are prepared again at a cut-over.
    fn has_older_writes(&self, enricher: &Enricher) -> bool {
        let is_older = |row: RowRef<'_>| {
            let (progress, is_pending) =
                (enricher.progress_of(row), enricher.status(row) == Some(ContextStatus::Pending));
            progress.sent < enricher.progress.sent
                || (progress.filled < enricher.progress.filled && !is_pending)
        };
        let parked = self.path.table.writes().filter(|(_, map, _)| *map == enricher.map);
        let mut events = parked.map(|(.., write)| write).filter(|write| write.event.is_some());
        enricher.active().next().is_some()
            && events.any(|write| RowRef::trusted(&enricher.schema, &write.value).is_ok_and(is_older))
    }

    fn rows(&self, amendments: Vec<Amendment>) -> Stored {
        let (WritePath { log, table, .. }, map) = (self.path, self.view.map.id);
        let (mut stored, mut events) = (Stored::new(smallvec![], true), Vec::new());
        for amendment in amendments {
            let hash = log.state.store.hash(amendment.before.key());
            let Some(latest) = log.latest(map, hash, amendment.before.key()) else { continue };
            let amendment = match self.has_same_bindings && latest == amendment.before {
                true => Some(amendment),
                // A row that fails now keeps its marks, so the next job reports it.
                false => amendment.rebase(self.view, &latest, log.partition_time()).ok().flatten(),
            };
            let Some(amendment) = amendment else { continue };
            // A write that holds the key has copied the row's context already, and would store it again.
            if !table.locks.is_free(MapKeyHash::of(map, hash)) {
                stored.outcome.applied = false;
                continue;
            }
            events.extend(amendment.events);
            stored.incidents.extend(amendment.incidents);
            if amendment.after != latest {
                stored.changes.push(Change::Scored { map, old: latest, new: amendment.after });
            }
        }
        stored.changes.extend(outbox_puts(log.next_position(), map, &events));
        stored
    }
}
