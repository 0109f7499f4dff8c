//! The primary's side of a [backfill](crate::partition::jobs::backfill) (protocol rule 36).

use std::{collections::BTreeMap, sync::Arc};

use embergrid_base::{
    mutant::Mutant,
    row::RowRef,
    types::{Error, MapId, Result, RowVersion},
};
use smallvec::smallvec;

use super::{
    backfill::{created, with_missing},
    results::Stored,
};
use crate::{
    partition::{
        BackfillStep, Change, Definition, MapView, ReplayMode, WindowChange, WorkReply,
        replica::window_states::Fold,
        scores::backfilled::with_features,
        write::{WritePath, key_locks::MapKeyHash},
    },
    rolling::{Event, Plan, WindowState},
    store::Record,
};

/// The size in bytes at which a journal is dropped: its job was cancelled, or has to start over.
const MAX_JOURNAL_BYTES: usize = 8 << 20;

/// For each map that is being backfilled, the events that were appended since the barrier.
#[derive(Debug, Default)]
pub(crate) struct Journals(BTreeMap<MapId, Journal>);

#[derive(Debug)]
struct Journal {
    as_of: RowVersion,
    by_entity: BTreeMap<Vec<u8>, Vec<Record>>,
    bytes: usize,
}

impl Journals {
    /// An event was appended to the log.
    pub(crate) fn note(&mut self, map: MapId, event: &Record) {
        let Some(journal) = self.0.get_mut(&map) else { return };
        journal.by_entity.entry(event.key().to_vec()).or_default().push(event.clone());
        journal.bytes += event.size();
        if journal.bytes > MAX_JOURNAL_BYTES {
            self.end(map);
        }
    }

    pub(crate) fn end(&mut self, map: MapId) {
        self.0.remove(&map);
    }
}

/// Takes the steps of one map's backfill.
pub(crate) struct Backfill<'a, 'b> {
    pub(crate) path: &'a mut WritePath<'b>,
    pub(crate) map: MapId,
    pub(crate) view: &'a MapView,
    pub(crate) plan: &'a Plan,
}

impl Backfill<'_, '_> {
    pub(crate) fn take(&mut self, step: BackfillStep) -> Result<Stored> {
        let definition = self.path.log.head.definition(self.map)?;
        match step {
            BackfillStep::Barrier => self.barrier(&definition),
            BackfillStep::WindowStates { as_of, window_states } => {
                self.window_states(&definition, as_of, &window_states)
            }
            BackfillStep::Activate => {
                let layout = definition.layout.clone();
                let definition = Arc::new(Definition { ready: layout.series(), layout });
                Ok(Stored::new(smallvec![Change::Define { map: self.map, definition }]))
            }
            BackfillStep::Rows(rows) => Ok(self.rows(&rows)),
        }
    }

    fn barrier(&mut self, definition: &Arc<Definition>) -> Result<Stored> {
        let WritePath { log, table, .. } = &mut *self.path;
        let parked = table.writes().filter(|(_, map, _)| *map == self.map);
        if parked.filter_map(|(.., write)| write.event.as_ref()).any(|event| event.definition != *definition)
        {
            return Err(Error::unavailable("events that lack the new features are still being scored"));
        }
        let (as_of, is_ready) = (RowVersion(log.head.seq.0), definition.ready == definition.layout.series());
        if !is_ready {
            log.maintenance
                .journals
                .0
                .insert(self.map, Journal { as_of, by_entity: BTreeMap::new(), bytes: 0 });
        }
        Ok(Stored { reply: WorkReply::Backfill { as_of, is_ready }, ..Stored::default() })
    }

    fn window_states(
        &mut self,
        definition: &Arc<Definition>,
        as_of: RowVersion,
        rebuilt: &[Record],
    ) -> Result<Stored> {
        let (WritePath { log, table, .. }, map) = (&mut *self.path, self.map);
        let Some(journal) = log.maintenance.journals.0.get(&map).filter(|journal| journal.as_of == as_of)
        else {
            return Err(Error::conflict("the events since the rows were read are no longer known"));
        };
        let changes = rebuilt.iter().map(|rebuilt| {
            let (entity, entities) = (rebuilt.key(), &mut log.head.entities);
            let appended = journal.by_entity.get(entity).filter(|_| !Mutant::BackfillMissesEvents.is_on());
            let logged = with_events(definition, rebuilt, appended.into_iter().flatten());
            // Events that are admitted and not appended follow this change in the log, but later events count them already.
            let queue = entities.queue(map, entity).into_iter().flatten();
            let queued = queue.filter_map(|id| Some(&table.write(*id)?.event.as_ref()?.event));
            let ahead = WindowChange::Backfill(with_events(definition, &logged, queued));
            let latest = entities.latest(&log.state.store, map, entity);
            entities.admit(map, Fold::new(latest, ahead, definition.clone()));
            Change::Window { map, change: WindowChange::Backfill(logged) }
        });
        Ok(Stored::new(changes.collect()))
    }

    fn rows(&self, rows: &[Record]) -> Stored {
        let (WritePath { log, table, .. }, map, plan) = (&*self.path, self.map, self.plan);
        let (mut locked, mut incidents) = (0, Vec::new());
        let changes = rows.iter().filter_map(|filled| {
            let hash = log.state.store.hash(filled.key());
            let old = log
                .latest(map, hash, filled.key())
                .filter(|old| created(plan, old) == created(plan, filled))?;
            let row = RowRef::trusted(&plan.schema, filled.value()).ok()?;
            let features = plan
                .columns()
                .filter(|column| !row.lacks(*column))
                .map(|column| (column, row.value(column)))
                .collect();
            let filled = with_missing(plan, &old, features).ok()??;
            let new = with_features(self.view, &old, &filled, ReplayMode::Fill, &mut incidents).ok()?;
            // A write that holds the key has taken the row's features already, and would store them again.
            let is_free = table.locks.is_free(MapKeyHash::of(map, hash));
            locked += usize::from(!is_free);
            is_free.then_some(Change::Scored { map, old, new })
        });
        let changes = changes.collect();
        Stored { changes, incidents, reply: WorkReply::Amended { locked, obsolete: 0 } }
    }
}

pub(crate) fn with_events<'a>(
    definition: &Definition,
    window_state: &Record,
    events: impl Iterator<Item = &'a Record>,
) -> Record {
    events.fold(window_state.clone(), |window_state, event| {
        let after = WindowState(window_state.value()).fold(&definition.layout, Event(event.value()));
        Record::of(window_state.key(), &after)
    })
}
