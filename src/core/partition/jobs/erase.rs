//! The primary's side of an erasure, the job that removes all data of some entities, such as one customer
//! (protocol rule 95).
//!
//! An entity has left its rows, its row in the latest map (which shows its newest event), and its *window
//! states*, the summaries of its recent events. Features like `last` may also have copied its values into the
//! window states of other entities, where each value has a *tag* for the entities that it came from.
//!
//! The job finds candidates in the committed state, and names them by their keys. They may have changed
//! since, so the primary checks each one again.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_definitions::erasure::Eraser;
use embergrid_types::{Key, MapId, Result};
use smallvec::SmallVec;

use super::{forget::admit_drop, results::BatchChanges};
use crate::{
    partition::{
        commit::{entities::committed, key_hash::MapKeyHash},
        messages::{job_batch::EraseStep, reply::WorkReply},
        replica::{
            entry::Change,
            queued_labels::LabelQueue,
            window_states::{Fold, WindowChange, window_state_in},
        },
        view::MapView,
        write::WritePath,
    },
    store::Record,
};

impl WritePath<'_> {
    /// The changes for one step of an erasure. They are accepted even at the memory limit. `known` is the map
    /// as the job knows it.
    pub(super) fn erase(
        &mut self,
        known: &MapView,
        eraser: &Eraser,
        step: EraseStep,
    ) -> Result<BatchChanges> {
        self.unchanged(known)?;
        match step {
            EraseStep::Rows(keys) => self.erase_rows(known, eraser, &keys),
            EraseStep::QueuedLabels(keys) => {
                let removals = keys.iter().filter_map(|key| self.remove_label_queue(known.map.id, key));
                Ok(BatchChanges::new(removals.collect()))
            }
            EraseStep::LatestRows(entities) => {
                let removals = entities.iter().filter_map(|entity| self.log.remove_latest(known, entity));
                Ok(BatchChanges::new(removals.collect()))
            }
            EraseStep::AnnouncedEvents => {
                // Reads count an event that a write has announced but not delivered. If that write was lost,
                // the event would show its values to other rows until it times out.
                for (id, plan) in known.plans() {
                    self.log.maintenance.in_flight.announced.erase(id, |key, event| {
                        eraser.owns_window_state(id, key.payload())
                            || event.tags(&plan.layout).any(|tag| eraser.erases(tag))
                    });
                }
                Ok(BatchChanges::default())
            }
            EraseStep::WindowStates(id, keys) => self.erase_window_states(id, eraser, &keys),
        }
    }

    /// Removes those of the rows that belong to an erased entity, their queued labels, and the rows of the
    /// latest map that show them. The reply counts the rows that are locked, which the job sends again.
    fn erase_rows(&self, view: &MapView, eraser: &Eraser, keys: &[Key]) -> Result<BatchChanges> {
        let map = view.map.id;
        let mut changes = SmallVec::new();
        let mut locked = 0;
        let mut other_removals = Vec::new();
        for key in keys {
            let hash = self.log.state.store.hash(key.packed());
            let Some(old) = self.log.latest(map, hash, key.packed()) else { continue };

            // A write that holds the lock of the key has computed its result from the present row already,
            // and would store it again.
            if !self.table.locks.is_free(MapKeyHash::of(map, hash)) {
                locked += 1;
            } else if view.is_erased(eraser, &old)? {
                if let Some(removal) = self.log.remove_latest_showing(view, &old) {
                    other_removals.push(removal);
                }
                other_removals.extend(self.remove_label_queue(map, key));
                changes.push(Change::Remove { map, old });
            }
        }

        // The other rows are gone, or no longer belong to an erased entity.
        let obsolete = keys.len() - locked - changes.len();
        changes.extend(other_removals);
        Ok(BatchChanges { reply: WorkReply::Amended { locked, obsolete }, ..BatchChanges::new(changes) })
    }

    /// The change that removes all that is queued under a key, if anything is.
    fn remove_label_queue(&self, map: MapId, key: &Key) -> Option<Change> {
        self.log.store_label_queue(map, key.packed(), &LabelQueue::default())
    }

    /// Drops those of the window states that belong to an erased entity, and blanks the erased values in the
    /// others. `id` is the map or the section of context that keeps them.
    fn erase_window_states(&mut self, id: MapId, eraser: &Eraser, keys: &[Key]) -> Result<BatchChanges> {
        let definition = self.log.head.definition(id)?;
        let mut changes = SmallVec::new();
        for key in keys {
            if eraser.owns_window_state(id, key.payload()) {
                if let Some(change) = admit_drop(self, id, &definition, key.packed()) {
                    changes.push(change);
                }
                continue;
            }

            // The tags are searched in the committed state. An uncommitted event may have pushed an erased
            // value out of the latest state, and still be lost in a failover, which would bring the value
            // back.
            let entities = &mut self.log.head.entities;
            let latest = entities.latest(&self.log.state.store, id, key.packed());
            let stored = committed(&self.log.state.store, id, key.packed());
            if let Some(tags) = eraser.tags_in(&definition.layout, window_state_in(stored.as_ref())) {
                let change = WindowChange::Erase(Record::of(key.packed(), &tags));
                entities.admit(id, Fold::new(latest, change.clone(), definition.clone()));
                changes.push(Change::Window { map: id, change });
            }
        }
        Ok(BatchChanges::new(changes))
    }
}
