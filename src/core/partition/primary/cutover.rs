//! The cut-over: a partition switches to another version of the catalog (protocol rule 9).
//!
//! The catalog holds the definitions of maps, bindings and models, and each node learns of a new version at
//! its own time. But the replicas of a partition must agree on which entries come before a change, such as
//! the creation of a map, and which after it. So the primary appends the change to the partition's own log,
//! as a [`Cutover`], and the other replicas switch when they apply that entry.
//!
//! A [`View`] is a catalog version, compiled for partitions.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::sync::Arc;

use embergrid_base::mutant::Mutant;
use embergrid_definitions::rolling::Layout;
use embergrid_types::{CatalogVersion, MapId};

use super::Primary;
use crate::partition::{
    commit::{log_writer::NewEntry, positions::Positions},
    messages::effect::Effect,
    queues::expiry_queue::ExpiryQueue,
    replica::{entry::Change, window_states::Definition},
    view::{Cutover, View},
};

impl Primary<'_> {
    /// Cuts over to the latest catalog version that the node has. It does nothing unless this primary serves,
    /// so a new primary calls it again when it begins to.
    pub(crate) fn cut_over(&mut self, effects: &mut Vec<Effect>) {
        // The previous primary's node may have known a later version than this node does. A partition never
        // goes back.
        let view = self.env.latest.clone();
        let is_behind = view.version < self.primary.head.catalog && !Mutant::CutsBack.is_on();
        if !self.is_serving() || is_behind {
            return;
        }

        let before = std::mem::replace(&mut self.primary.view, view.clone());
        self.primary.maintenance.idle_rows.cut_over(&view, self.env, &self.state.store);
        self.primary.head.charges.cut_over(&view, self.env, self.state);
        self.primary.operations.ingestion.cut_over(&view);

        // The expiry queue leaves out the rows of archived maps (rule 119).
        if self.state.store.set_archived(&view.archived) {
            self.primary.maintenance.expiry = ExpiryQueue::of(&self.state.store);
        }

        // The log may have this version already, for example from a previous primary.
        if view.version == self.primary.head.catalog {
            return;
        }

        if self.primary.head.catalog < view.time_reset {
            self.reset_time();
        }
        self.primary.head.catalog = view.version;

        // The simulator's fault leaves out every entry but the first, without which there would be no maps to
        // write to.
        if before.maps.is_empty() || !Mutant::CutsOverSilently.is_on() {
            self.append_cutover(&before, &view, effects);
        }
        self.restart_outdated(&before, &view, effects);
    }

    /// Appends the entry that takes the partition from the view `before` to `view`.
    fn append_cutover(&mut self, before: &View, view: &View, effects: &mut Vec<Effect>) {
        // A new primary has no earlier view to compare with. It serves only once all its entries are
        // committed, so the store has the maps of the last one.
        let mut cutover = if before.version == CatalogVersion::default() {
            view.first_cutover(self.state.store.maps())
        } else {
            view.cutover(before.maps.keys().copied())
        };

        // A purge follows the erasure of an entity. It makes every replica drop its older entries, which may
        // hold the erased rows (rule 96).
        if self.state.purge.enforced() < view.purge.enforced() {
            cutover.purge = Some(view.purge.clone());
        }

        let mut definitions = self.new_definitions(view, &cutover);
        if Mutant::DefinesSilently.is_on() && cutover.created.is_empty() {
            for change in definitions.drain(..) {
                self.log().note_appended(&change);
            }
        }
        let closed_positions = Positions(&self.log()).drop_closed(view);

        let mut entry = NewEntry::of(Change::Catalog(Arc::new(cutover)));
        entry.changes.extend(definitions);
        entry.changes.extend(closed_positions);
        entry.changes.extend(self.log().drop_unarchived_changes(view));
        self.log().append(entry, effects);
    }

    /// Starts the work again that is under way for maps whose definitions have changed. So an entry after the
    /// cut-over never holds a score from before it.
    fn restart_outdated(&mut self, before: &View, view: &View, effects: &mut Vec<Effect>) {
        // Stored rows that lack a score request it again if their map has other bindings (which tie a model
        // to a map) or models, or another canary (a new revision that scores a share of the rows).
        let is_kept = |map: MapId| view.maps.contains_key(&map);
        let scores_differently = |map: MapId| match (before.maps.get(&map), view.maps.get(&map)) {
            (Some(before), Some(after)) => !after.scores_like(before) || !after.splits_like(before),
            (None, None) => false,
            _ => true,
        };
        let rescoring = &mut self.primary.maintenance.rescoring;
        for scores in rescoring.invalidate(self.env.now.mono_us, is_kept, scores_differently) {
            self.primary.score_requests.cancel(&scores);
        }

        // Writes that are waiting also start again if their context, computed columns or rules have changed.
        let computes_differently = |map: MapId| match (before.maps.get(&map), view.maps.get(&map)) {
            (Some(before), Some(after)) => !before.enriches_like(after) || !before.decides_like(after),
            _ => false,
        };
        if !Mutant::KeepsScoresAtCutover.is_on() {
            self.write_path()
                .wake_outdated(|map| scores_differently(map) || computes_differently(map), effects);
        }
    }

    /// Sets partition time back to cluster time, from the next entry on. An operator asks for this after the
    /// cluster's clocks were ahead (rule 56).
    fn reset_time(&mut self) {
        self.primary.head.time = self.env.now.wall;
        // The queue has rows that were postponed to a moment after the old time, so it is rebuilt.
        self.primary.maintenance.expiry = ExpiryQueue::of(&self.state.store);
        self.log().follow_time_back();
    }

    /// The changes that give window states the layouts of a catalog version.
    ///
    /// A window state, the summary of an entity's events, has one *series* for each aggregated value. A
    /// definition also says how many of them are *ready*: they have all events, while those that were added
    /// later await a backfill.
    fn new_definitions(&self, view: &View, cutover: &Cutover) -> Vec<Change> {
        let mut changes = Vec::new();
        for (&map, layout) in &view.layouts {
            let ready = match self.primary.head.definitions.get(&map) {
                Some(present) if present.layout == *layout => continue,
                // An id other than its owner's names a section of that map's context: windows over another
                // entity. There the catalog says which series are ready (rule 67).
                _ if map != map.owner() => layout.series(),
                Some(present) => present.ready,
                None if cutover.created.binary_search(&map).is_ok() => ready_in_new_map(view, map, layout),
                // An existing map gets its first features, which lack the events of all its rows.
                None => 0,
            };

            // A retired series needs no backfill.
            let ready = layout.next_active(ready);
            let definition = Arc::new(Definition { layout: layout.clone(), ready });
            changes.push(Change::Define { map, definition });
        }
        changes
    }

    /// Ends the sessions that were reported as over while this replica could not append an entry.
    pub(crate) fn end_sessions(&mut self, effects: &mut Vec<Effect>) {
        for session in self.state.sessions.leaving() {
            self.log().end_session(session, effects);
        }
    }
}

/// The number of series that are ready in a map that is created now. That is all of them, unless the map is
/// restored from a backup that says otherwise.
fn ready_in_new_map(view: &View, map: MapId, layout: &Layout) -> usize {
    match view.restoring.as_ref().and_then(|restoring| restoring.ready_series.get(&map)) {
        Some(ready) => layout.series().min(*ready),
        None => layout.series(),
    }
}
