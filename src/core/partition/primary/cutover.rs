//! Catalog changes take effect through an entry of the partition's own log (protocol rule 9).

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
    /// Cuts over to the latest catalog version that the node has. Writes that wait for scores of a binding
    /// or model that changes are scored again: an entry after the cut-over never holds a score from before
    /// it. A new primary cuts over when it begins to serve.
    pub(crate) fn cut_over(&mut self, effects: &mut Vec<Effect>) {
        let view = self.env.latest.clone();
        let is_behind = view.version < self.primary.head.catalog && !Mutant::CutsBack.is_on();
        if !self.is_serving() || is_behind {
            return;
        }
        let before = std::mem::replace(&mut self.primary.view, view.clone());
        self.primary.maintenance.idle_rows.cut_over(&view, self.env, &self.state.store);
        self.primary.head.charges.cut_over(&view, self.env, self.state);
        self.primary.operations.ingestion.cut_over(&view);
        if view.version == self.primary.head.catalog {
            // A previous primary has cut over to this version.
            return;
        }
        if self.primary.head.catalog < view.time_reset {
            self.reset_time();
        }
        self.primary.head.catalog = view.version;
        // Without the first entry there would be no maps to write to.
        if before.maps.is_empty() || !Mutant::CutsOverSilently.is_on() {
            // A new primary has no view yet. It serves once all its entries are committed, so the store has
            // the maps of the last one.
            let mut cutover = match before.version == CatalogVersion::default() {
                true => view.first_cutover(self.state.store.maps()),
                false => view.cutover(before.maps.keys().copied()),
            };
            cutover.purge = (self.state.purge.enforced() < view.purge.enforced()).then(|| view.purge.clone());
            let mut defined = self.new_definitions(&view, &cutover);
            if Mutant::DefinesSilently.is_on() && cutover.created.is_empty() {
                defined.drain(..).for_each(|change| self.log().note_appended(&change));
            }
            let mut entry = NewEntry::of(Change::Catalog(Arc::new(cutover)));
            entry.changes.extend(defined.into_iter().chain(Positions(&self.log()).drop_closed(&view)));
            self.log().append(entry, effects);
        }
        let is_kept = |map: MapId| view.maps.contains_key(&map);
        let is_changed = |map: MapId| match (before.maps.get(&map), view.maps.get(&map)) {
            (Some(before), Some(after)) => !after.scores_like(before) || !after.splits_like(before),
            (None, None) => false,
            _ => true,
        };
        let rescoring = &mut self.primary.maintenance.rescoring;
        for scores in rescoring.invalidate(self.env.now.mono_us, is_kept, is_changed) {
            self.primary.score_requests.cancel(&scores);
        }
        let is_computed_otherwise = |map: MapId| {
            let both = before.maps.get(&map).zip(view.maps.get(&map));
            both.is_some_and(|(before, after)| !before.enriches_like(after) || !before.decides_like(after))
        };
        if !Mutant::KeepsScoresAtCutover.is_on() {
            self.write_path().wake_outdated(|map| is_changed(map) || is_computed_otherwise(map), effects);
        }
    }

    /// Sets partition time back to cluster time, from the next entry on (rule 56).
    fn reset_time(&mut self) {
        self.primary.head.time = self.env.now.wall;
        // The queue has rows that were postponed to a moment after the old time.
        self.primary.maintenance.expiry = ExpiryQueue::of(&self.state.store);
        self.log().follow_time_back();
    }

    /// The changes that give window states the series of a catalog version. Those of a new map need no
    /// backfill, unless its backup says so.
    fn new_definitions(&self, view: &View, cutover: &Cutover) -> Vec<Change> {
        let define = |(&map, layout): (&MapId, &Arc<Layout>)| {
            let ready = match self.primary.head.definitions.get(&map) {
                Some(present) if present.layout == *layout => return None,
                // The catalog says which series of a section are ready (rule 67).
                _ if map != map.owner() => layout.series(),
                Some(present) => present.ready,
                None if cutover.created.binary_search(&map).is_ok() => view
                    .restoring
                    .as_ref()
                    .and_then(|open| open.ready_series.get(&map))
                    .map_or(layout.series(), |ready| layout.series().min(*ready)),
                None => 0,
            };
            // A retired series needs no backfill.
            let ready = layout.next_active(ready);
            Some(Change::Define { map, definition: Arc::new(Definition { layout: layout.clone(), ready }) })
        };
        view.layouts.iter().filter_map(define).collect()
    }

    /// Ends the sessions that were reported as over while this replica could not append an entry.
    pub(crate) fn end_sessions(&mut self, effects: &mut Vec<Effect>) {
        for session in self.state.sessions.leaving() {
            self.log().end_session(session, effects);
        }
    }
}
