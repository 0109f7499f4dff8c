//! Swaps rebuilt window states for the live ones, while writes go on (protocol rules 36 and 91).
//!
//! A window state summarizes the recent events of one entity, with one *series* for each aggregated value. A
//! job may compute it again from the stored rows: all of it in a *rebuild*, or only the series of newly added
//! features in a *backfill*. No event may be lost or counted twice in the process:
//!
//! 1. The job opens a *journal*. From that point on, the primary records every new event in it.
//! 2. The job folds the events up to that point into new states.
//! 3. It sends these to the primary, which adds the journalled events that they lack, and replaces each live
//!    state in one log entry. If too many are lacking, the primary returns them instead. The job then folds
//!    them itself, and tries again.
//! 4. A backfill finally *activates* the added series, so that new rows get their features.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::sync::Arc;

use embergrid_base::mutant::Mutant;
use embergrid_definitions::rolling::{Event, Layout, WindowState};
use embergrid_types::{MapId, Result};
use smallvec::SmallVec;

use super::results::BatchChanges;
use crate::{
    partition::{
        messages::{
            barrier::Barrier,
            rebuild::{JournalPosition, JournalReading, Rebuild, RebuiltState, SeedHorizon},
            reply::WorkReply,
        },
        queues::journal::journalled,
        replica::{
            entry::{Change, Changes},
            window_states::{Definition, Fold, WindowChange},
        },
        view::MapView,
        write::WritePath,
    },
    store::Record,
};

impl WritePath<'_> {
    /// Opens a journal at the present end of the log, and replies with that position. The reply is `Done` if
    /// there is nothing to rebuild.
    ///
    /// Here and below, `known` is the map as the job knows it. The call fails if the map has changed since.
    pub(super) fn open_journal(&mut self, known: &MapView, rebuild: &Arc<Rebuild>) -> Result<BatchChanges> {
        let reached = self.barrier(known, Barrier::Definition)?;

        // The first `ready` series are complete. Any others were added, and wait for their backfill. For
        // sections, the catalog says so, and the job has looked there.
        let definition = self.log.head.definition(known.map.id)?;
        let are_all_ready = definition.ready == definition.layout.series();
        if rebuild.is_backfill && rebuild.scope.ids == [known.map.id] && are_all_ready {
            return Ok(BatchChanges::default());
        }

        self.log.maintenance.journals.open(rebuild);
        Ok(reached)
    }

    /// Replies with the journalled events after each position, for a job that compares rebuilt states with
    /// the live ones. A window state that was dropped on request meanwhile gets `None`.
    pub(super) fn read_journal(
        &self,
        known: &MapView,
        rebuild: &Arc<Rebuild>,
        positions: &[JournalPosition],
    ) -> Result<BatchChanges> {
        self.unchanged(known)?;
        let journal = self.log.maintenance.journals.of(rebuild)?;

        let mut readings = Vec::new();
        for JournalPosition { id, entity, offset } in positions {
            let ready_series = self.log.head.definition(*id)?.ready;
            if journal.is_forgotten(*id, entity.packed()) {
                readings.push(None);
            } else {
                let events = journal.since(*id, entity.packed(), *offset).to_vec();
                readings.push(Some(JournalReading { events, ready_series }));
            }
        }
        Ok(BatchChanges { reply: WorkReply::Journal(readings), ..BatchChanges::default() })
    }

    /// The changes that replace live window states by rebuilt ones. The primary folds at most `allowance`
    /// bytes of journalled events for this.
    ///
    /// The reply has an item for each state: the events that the job has to fold first, or `None` if the job
    /// is done with that state.
    pub(super) fn swap(
        &mut self,
        known: &MapView,
        rebuild: &Arc<Rebuild>,
        states: &[RebuiltState],
        mut allowance: usize,
    ) -> Result<BatchChanges> {
        self.amendable(known)?;
        // Without the cluster time, the window states would get a stale time, and soon be dropped as idle.
        self.log.env.now.wall.known()?;
        let definitions: Vec<_> =
            states.iter().map(|state| self.log.head.definition(state.id)).collect::<Result<_>>()?;

        let mut changes = SmallVec::new();
        let mut behind = Vec::new();
        for (RebuiltState { id, state, offset }, definition) in states.iter().zip(&definitions) {
            // A window state that was dropped on request during the job must not come back.
            let journal = self.log.maintenance.journals.of(rebuild)?;
            if journal.is_forgotten(*id, state.key()) {
                behind.push(None);
                continue;
            }

            let missing = journal.since(*id, state.key(), *offset);
            let missing = if Mutant::BackfillMissesEvents.is_on() { &[] } else { missing };
            if missing.len() > allowance {
                behind.push(Some(missing.to_vec()));
                continue;
            }
            allowance -= missing.len();
            behind.push(None);

            // A backfill replaces only the series that are not ready, and a rebuild the whole state.
            let caught_up =
                with_events(&definition.layout, state, journalled(missing).map(|(_, event)| event));
            let ready_in_section = ready_in_section(known, *id);
            let change = |state| match ready_in_section {
                _ if !rebuild.is_backfill => WindowChange::Restore(state),
                Some(ready) => WindowChange::BackfillSection(state, ready),
                None => WindowChange::Backfill(state),
            };
            self.admit_replacement(*id, definition, &caught_up, change);
            changes.push(Change::Window { map: *id, change: change(caught_up) });
        }
        Ok(BatchChanges { reply: WorkReply::Behind(behind), ..BatchChanges::new(changes) })
    }

    /// The changes that end a backfill: all series of the map become ready.
    pub(super) fn activate(&self, known: &MapView, horizon: SeedHorizon) -> Result<BatchChanges> {
        let view = self.amendable(known)?;
        let map = view.map.id;
        let before = self.log.head.definition(map)?;
        let definition =
            Arc::new(Definition { ready: before.layout.series(), layout: before.layout.clone() });

        // The added series lack the events of the rows that have expired so far. The same entry records the
        // latest time of those events, the seed horizon.
        let mut changes: Changes = SmallVec::from([Change::Define { map, definition }]);
        changes.extend(self.record_seed_horizon(view, before.ready, horizon));
        Ok(BatchChanges::new(changes))
    }

    /// Makes later writes read the window state that the next log entry stores, without waiting for its
    /// commit. `change` is the kind of change by which `state` replaces the live one.
    pub(super) fn admit_replacement(
        &mut self,
        id: MapId,
        definition: &Arc<Definition>,
        state: &Record,
        change: impl FnOnce(Record) -> WindowChange,
    ) {
        let WritePath { log, table, .. } = self;

        // Some events of the entity may be admitted, and still wait for their scores. They will follow the
        // replacement in the log, but later writes have to count them already. Deferred events are left
        // out, because they are folded when they are appended.
        let waiting_writes = log.head.entities.queue(id, state.key()).into_iter().flatten();
        let waiting_events = waiting_writes.filter_map(|op| {
            let admitted = table.write(*op)?.event.as_ref()?;
            if admitted.is_deferred { None } else { Some(Event(admitted.event.value())) }
        });
        let replacement = change(with_events(&definition.layout, state, waiting_events));

        let latest = log.head.entities.latest(&log.state.store, id, state.key());
        log.head.entities.admit(id, Fold::new(latest, replacement, definition.clone()));
    }
}

/// The number of leading series that are ready in the section `id` of a map; `None` for the map's own entity.
fn ready_in_section(view: &MapView, id: MapId) -> Option<usize> {
    let (_, plan) = view.plans().find(|(of, _)| *of == id && id != view.map.id)?;
    Some(plan.series_upto(view.map.enrichment.ready))
}

/// The record of a window state with these events folded in.
fn with_events<'a>(layout: &Layout, state: &Record, events: impl Iterator<Item = Event<'a>>) -> Record {
    let mut state = state.clone();
    for event in events {
        let folded = WindowState(state.value()).fold(layout, event);
        state = Record::of(state.key(), &folded);
    }
    state
}
