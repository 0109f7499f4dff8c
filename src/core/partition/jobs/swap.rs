//! Swaps rebuilt window states for the live ones, each in one entry (protocol rules 36 and 91).

use std::sync::Arc;

use embergrid_base::mutant::Mutant;
use embergrid_definitions::rolling::{Event, Layout, WindowState};
use embergrid_types::{MapId, Result};
use smallvec::{SmallVec, smallvec};

use super::results::Stored;
use crate::{
    partition::{
        messages::{
            barrier::Barrier,
            rebuild::{JournalPosition, JournalReading, Rebuild, RebuiltState},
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
    pub(super) fn open_journal(&mut self, known: &MapView, rebuild: &Arc<Rebuild>) -> Result<Stored> {
        let reached = self.barrier(known, Barrier::Definition)?;
        let definition = self.log.head.definition(known.map.id)?;
        if rebuild.is_backfill && definition.ready == definition.layout.series() {
            return Ok(Stored::default());
        }
        self.log.maintenance.journals.open(rebuild);
        Ok(reached)
    }

    pub(super) fn read_journal(
        &self,
        known: &MapView,
        rebuild: &Arc<Rebuild>,
        positions: &[JournalPosition],
    ) -> Result<Stored> {
        self.unchanged(known)?;
        let journal = self.log.maintenance.journals.of(rebuild)?;

        let mut readings = Vec::new();
        for JournalPosition { id, entity, offset } in positions {
            let reading = JournalReading {
                events: journal.since(*id, entity.packed(), *offset).to_vec(),
                ready_series: self.log.head.definition(*id)?.ready,
            };
            readings.push((!journal.is_forgotten(*id, entity.packed())).then_some(reading));
        }
        Ok(Stored { reply: WorkReply::Journal(readings), ..Stored::default() })
    }

    pub(super) fn swap(
        &mut self,
        known: &MapView,
        rebuild: &Arc<Rebuild>,
        states: &[RebuiltState],
        mut allowance: usize,
    ) -> Result<Stored> {
        self.amendable(known)?;
        // A window state with a stale time would soon be dropped as idle.
        self.log.env.now.wall.known()?;
        let definitions: Vec<_> =
            states.iter().map(|state| self.log.head.definition(state.id)).collect::<Result<_>>()?;
        let mut changes = SmallVec::new();
        let mut behind = Vec::new();
        for (RebuiltState { id, state, offset }, definition) in states.iter().zip(&definitions) {
            let journal = self.log.maintenance.journals.of(rebuild)?;
            if journal.is_forgotten(*id, state.key()) {
                behind.push(None);
                continue;
            }
            let missing = journal.since(*id, state.key(), *offset);
            let missing = if Mutant::BackfillMissesEvents.is_on() { &[] } else { missing };
            behind.push((missing.len() > allowance).then(|| missing.to_vec()));
            if let Some(left) = allowance.checked_sub(missing.len()) {
                allowance = left;
                let state =
                    with_events(&definition.layout, state, journalled(missing).map(|(_, event)| event));
                let change = if rebuild.is_backfill { WindowChange::Backfill } else { WindowChange::Restore };
                self.admit_replacement(*id, definition, &state, change);
                changes.push(Change::Window { map: *id, change: change(state) });
            }
        }
        Ok(Stored { reply: WorkReply::Behind(behind), ..Stored::new(changes) })
    }

    pub(super) fn activate(&self, known: &MapView) -> Result<Stored> {
        let view = self.amendable(known)?;
        let map = view.map.id;
        let before = self.log.head.definition(map)?;
        let definition =
            Arc::new(Definition { ready: before.layout.series(), layout: before.layout.clone() });

        let mut changes: Changes = smallvec![Change::Define { map, definition }];
        changes.extend(self.record_seed_horizon(view, before.ready));
        Ok(Stored::new(changes))
    }

    /// Lets later writes read a window state that the next entry stores. Events that wait for their scores
    /// follow that entry in the log, but those writes count them already.
    pub(super) fn admit_replacement(
        &mut self,
        id: MapId,
        definition: &Arc<Definition>,
        state: &Record,
        change: fn(Record) -> WindowChange,
    ) {
        let WritePath { log, table, .. } = self;
        let queue = log.head.entities.queue(id, state.key()).into_iter().flatten();
        let queued = queue.filter_map(|op| Some(Event(table.write(*op)?.event.as_ref()?.event.value())));
        let ahead = change(with_events(&definition.layout, state, queued));
        let latest = log.head.entities.latest(&log.state.store, id, state.key());
        log.head.entities.admit(id, Fold::new(latest, ahead, definition.clone()));
    }
}

fn with_events<'a>(layout: &Layout, state: &Record, events: impl Iterator<Item = Event<'a>>) -> Record {
    events.fold(state.clone(), |state, event| {
        Record::of(state.key(), &WindowState(state.value()).fold(layout, event))
    })
}
