//! The replicated state of rolling features: the window state of each entity (protocol rules 34 and 35).
//!
//! Window states are records in a table beside their map's ([`MapId::window_states`]), so they are copied,
//! compared and counted as rows are. The version of such a record is the seq of the last entry in it.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_base::{mutant::Mutant, row::RowRef};
use embergrid_definitions::rolling::{Event, Events, Layout, Plan, Tag, WindowState};
use embergrid_types::{Key, KeyRef, MapId, Result, RowVersion, Timestamp};
use serde::{Deserialize, Serialize};

use super::entry::Entry;
use crate::store::{Parts, Record, Writer};

/// The definition of a map's window states in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// The series.
    pub layout: Arc<Layout>,
    /// So many series have all events. The others were added later and await their backfill: their features
    /// are null.
    pub ready: usize,
}

/// The definitions of all maps with rolling features, and of their [sections](MapId::section).
pub type Definitions = BTreeMap<MapId, Arc<Definition>>;

/// A change of one entity's window state. The key of its record is the entity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum WindowChange {
    /// This event is folded in.
    Event(Record),
    /// These [`Events`] from other partitions are folded in.
    Events(Record),
    /// The series that are not ready are replaced by those of this window state.
    Backfill(Record),
    /// The window state is dropped.
    Drop(Record),
    /// The window state is replaced by this one from a backup or a rebuild.
    Restore(Record),
    /// The values whose origins have one of these packed tags are erased (rule 95).
    Erase(Record),
}

impl WindowChange {
    /// The entity, and what it gets.
    pub fn record(&self) -> &Record {
        let (WindowChange::Event(record)
        | WindowChange::Events(record)
        | WindowChange::Backfill(record)
        | WindowChange::Drop(record)
        | WindowChange::Erase(record)
        | WindowChange::Restore(record)) = self;
        record
    }

    /// The window state after the change.
    pub(crate) fn apply(&self, definition: &Definition, window_state: WindowState<'_>) -> Vec<u8> {
        let Definition { layout, ready } = definition;
        match self {
            WindowChange::Event(event) => window_state.fold(layout, Event(event.value())),
            WindowChange::Events(events) => window_state.fold_all(layout, Events(events.value())),
            WindowChange::Backfill(rebuilt) => {
                window_state.backfill(layout, *ready, WindowState(rebuilt.value()))
            }
            WindowChange::Drop(_) => Vec::new(),
            WindowChange::Erase(tags) => {
                window_state.erase(layout, &mut |tag| Tag::unpack(tags.value()).any(|erased| erased == tag))
            }
            WindowChange::Restore(window_state) => window_state.value().to_vec(),
        }
    }
}

/// A change with the window state that it applies to. Its result is computed at most once.
#[derive(Debug)]
pub(crate) struct Fold {
    pub(crate) before: Option<Record>,
    pub(crate) change: WindowChange,
    pub(crate) definition: Arc<Definition>,
    pub(crate) after: Option<Vec<u8>>,
}

impl Fold {
    pub(crate) fn new(before: Option<Record>, change: WindowChange, definition: Arc<Definition>) -> Self {
        Fold { before, change, definition, after: None }
    }

    /// The window state after the change.
    pub(crate) fn result(&mut self) -> &[u8] {
        self.after
            .get_or_insert_with(|| self.change.apply(&self.definition, window_state_in(self.before.as_ref())))
    }

    /// Takes the result, if it has been computed from the same inputs.
    fn take_for(
        &mut self,
        before: Option<&Record>,
        change: &WindowChange,
        definition: &Arc<Definition>,
    ) -> Option<Vec<u8>> {
        let is_same_state = || {
            self.before.as_ref() == before
                || window_state_in(self.before.as_ref()).0 == window_state_in(before).0
        };
        self.after.take_if(|_| {
            Arc::ptr_eq(&self.definition, definition) && self.change == *change && is_same_state()
        })
    }
}

/// The key of the window state that a row's key belongs to.
pub(crate) fn entity_of(key: &Key) -> Result<Key> {
    Ok(Key::new(KeyRef::Bytes(key.affinity().unwrap_or_default()), None)?)
}

/// The seq of a row's first write. For a row from before the map had rolling features, that of its last
/// write.
pub(crate) fn created(plan: &Plan, row: &Record) -> i64 {
    let stated = RowRef::trusted(&plan.schema, row.value()).ok().and_then(|row| row.i64(plan.created));
    stated.unwrap_or(row.row_version().0 as i64)
}

/// The window state in a record, if there is one.
pub(crate) fn window_state_in(record: Option<&Record>) -> WindowState<'_> {
    WindowState(record.map_or(&[], Record::value))
}

/// Applies committed changes to window states.
#[derive(Debug, Default)]
pub(crate) struct WindowStates {
    /// As of the last committed entry.
    pub(crate) definitions: Definitions,
    /// At a learner, the changes that wait until the window states are copied.
    waiting: Option<Vec<CommittedChange>>,
}

#[derive(Debug)]
struct CommittedChange {
    map: MapId,
    change: WindowChange,
    definition: Arc<Definition>,
    version: RowVersion,
    time: Timestamp,
}

impl WindowStates {
    /// For a learner whose copy begins under these definitions.
    pub(crate) fn awaiting_copy(definitions: Definitions, store: &mut Writer) -> Self {
        let waiting = (!Mutant::FoldsBeforeCopy.is_on()).then(Vec::new);
        let mut window_states = WindowStates { definitions: Definitions::new(), waiting };
        definitions.iter().for_each(|(map, definition)| window_states.define(*map, definition, store));
        window_states
    }

    /// All window states have been copied: applies the changes that they do not have yet.
    pub(crate) fn end_copy(&mut self, store: &mut Writer) {
        self.waiting.take().into_iter().flatten().for_each(|change| change.apply(None, store));
    }

    pub(crate) fn define(&mut self, map: MapId, definition: &Arc<Definition>, store: &mut Writer) {
        store.change_maps(&[map.window_states(), map.marks()], &[]);
        if map != map.owner() {
            store.change_maps(&[map.outbox()], &[]);
        }
        self.definitions.insert(map, definition.clone());
    }

    pub(crate) fn drop_maps(&mut self, dropped: &[MapId], store: &mut Writer) {
        if dropped.is_empty() {
            return;
        }
        for (map, _) in self.definitions.extract_if(.., |map, _| dropped.contains(&map.owner())) {
            store.change_maps(&[], &[map.window_states(), map.outbox()]);
        }
        dropped.iter().for_each(|map| store.change_maps(&[], &[map.marks()]));
    }

    /// `admitted` may have the result already.
    pub(crate) fn apply(
        &mut self,
        entry: &Entry,
        map: MapId,
        change: &WindowChange,
        admitted: Option<&mut Fold>,
        store: &mut Writer,
    ) {
        let Some(definition) = self.definitions.get(&map).cloned() else { return };
        let version = RowVersion(entry.position.seq.0);
        let change = CommittedChange { map, change: change.clone(), definition, version, time: entry.time };
        match &mut self.waiting {
            Some(waiting) => waiting.push(change),
            None => change.apply(admitted, store),
        }
    }
}

impl CommittedChange {
    fn apply(self, admitted: Option<&mut Fold>, store: &mut Writer) {
        let table = self.map.window_states();
        let entity = self.change.record().key();
        let hash = store.hash(entity);
        let before = store.find(table, hash, entity);
        // A copied window state may be ahead of the log.
        if before.as_ref().is_some_and(|before| before.row_version() >= self.version)
            && !Mutant::FoldsTwice.is_on()
        {
            return;
        }
        let known = admitted.and_then(|fold| fold.take_for(before.as_ref(), &self.change, &self.definition));
        let fold = || self.change.apply(&self.definition, window_state_in(before.as_ref()));
        debug_assert!(
            known.as_ref().is_none_or(|known| *known == fold()),
            "backups would fold another window state"
        );
        let after = known.unwrap_or_else(fold);
        if after.is_empty() {
            return store.remove(table, hash, entity);
        }
        let expires_at = match self.change {
            // An erasure is no event, so the entity stays as idle as it was.
            WindowChange::Erase(_) => before.as_ref().and_then(Record::expires_at),
            _ => Some(Timestamp(self.time.0.saturating_add(self.definition.layout.retention_ms()))),
        };
        let parts = Parts { row_version: self.version, expires_at, ..Parts::of(entity, &after) };
        store.put(table, hash, Record::new(&parts));
    }
}
