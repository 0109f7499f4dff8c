//! The primary's side of an erasure (protocol rule 95). The job names candidates, and the primary judges
//! their latest state.

use embergrid_definitions::erasure::Eraser;
use embergrid_types::{Key, MapId, Result};
use smallvec::SmallVec;

use super::{forget::admit_drop, results::Stored};
use crate::{
    partition::{
        commit::{entities::committed, key_hash::MapKeyHash},
        messages::{job_batch::EraseStep, reply::WorkReply},
        replica::{
            entry::Change,
            window_states::{Fold, WindowChange, window_state_in},
        },
        view::MapView,
        write::WritePath,
    },
    store::Record,
};

impl WritePath<'_> {
    pub(super) fn erase(&mut self, known: &MapView, eraser: &Eraser, step: EraseStep) -> Result<Stored> {
        self.unchanged(known)?;
        match step {
            EraseStep::Rows(keys) => self.erase_rows(known, eraser, &keys),
            EraseStep::LatestRows(entities) => Ok(Stored::new(
                entities.iter().filter_map(|entity| self.log.remove_latest(known, entity)).collect(),
            )),
            EraseStep::PendingEvents => {
                for (id, plan) in known.plans() {
                    self.log.maintenance.in_flight.pending.erase(id, |key, event| {
                        eraser.owns_window_state(id, key.payload())
                            || event.tags(&plan.layout).any(|tag| eraser.erases(tag))
                    });
                }
                Ok(Stored::default())
            }
            EraseStep::WindowStates(id, keys) => self.erase_window_states(id, eraser, &keys),
        }
    }

    fn erase_rows(&self, view: &MapView, eraser: &Eraser, keys: &[Key]) -> Result<Stored> {
        let map = view.map.id;
        let mut changes = SmallVec::new();
        let mut locked = 0;
        let mut latest_rows = Vec::new();
        for key in keys {
            let hash = self.log.state.store.hash(key.packed());
            let Some(old) = self.log.latest(map, hash, key.packed()) else { continue };
            // A write that holds the key was resolved over the row already, and would store it again.
            if !self.table.locks.is_free(MapKeyHash::of(map, hash)) {
                locked += 1;
            } else if view.is_erased(eraser, &old)? {
                latest_rows.extend(self.log.remove_latest_showing(view, &old));
                changes.push(Change::Remove { map, old });
            }
        }
        let obsolete = keys.len() - locked - changes.len();
        changes.extend(latest_rows);
        Ok(Stored { reply: WorkReply::Amended { locked, obsolete }, ..Stored::new(changes) })
    }

    fn erase_window_states(&mut self, id: MapId, eraser: &Eraser, keys: &[Key]) -> Result<Stored> {
        let definition = self.log.head.definition(id)?;
        let mut changes = SmallVec::new();
        for key in keys {
            if eraser.owns_window_state(id, key.payload()) {
                changes.extend(admit_drop(self, id, &definition, key.packed()));
                continue;
            }
            let entities = &mut self.log.head.entities;
            let latest = entities.latest(&self.log.state.store, id, key.packed());
            // An admitted event may push a value out of the latest state, and then be lost in a failover.
            let stored = committed(&self.log.state.store, id, key.packed());
            if let Some(tags) = eraser.tags_in(&definition.layout, window_state_in(stored.as_ref())) {
                let change = WindowChange::Erase(Record::of(key.packed(), &tags));
                entities.admit(id, Fold::new(latest, change.clone(), definition.clone()));
                changes.push(Change::Window { map: id, change });
            }
        }
        Ok(Stored::new(changes))
    }
}
