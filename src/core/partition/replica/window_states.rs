//! The replicated state of rolling features (protocol rules 34 and 35).
//!
//! A rolling feature aggregates the earlier events of an *entity*, such as the payments of a card. Each
//! entity has a *window state*, a summary of its events with one *series* for each aggregated value. Adding
//! an event to it is called *folding*.
//!
//! A log entry carries only the event, and every replica folds it into its own copy of the window state. All
//! get the same result, because the fold is deterministic, and its [`Definition`] also comes from the log.
//!
//! Window states are records in a table beside their map's ([`MapId::window_states`]), so they are copied,
//! compared and counted as rows are. The version of such a record is the seq of the last entry that was
//! folded into it. A *learner*, a new replica, relies on that, because it receives its copy of the window
//! states and new entries at the same time. It holds the entries' changes back until the copy is complete,
//! and then skips those that the copied state already has.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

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
    /// The number of leading series that have all events. The others were added later and await their
    /// backfill, so their features are null.
    pub ready: usize,
}

/// The definitions of all maps with rolling features, and of their [sections](MapId::section), which are a
/// map's windows over other entities than its own.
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
    /// The values that came from erased entities are erased. The record holds the packed provenance tags of
    /// those entities (rule 95).
    Erase(Record),
    /// Like `Backfill`, for a section, in which this many leading series are ready. Its definition does not
    /// say that.
    BackfillSection(Record, usize),
}

impl WindowChange {
    /// The change's record: its key is the entity, and its value the data of the change.
    pub fn record(&self) -> &Record {
        let (WindowChange::Event(record)
        | WindowChange::Events(record)
        | WindowChange::Backfill(record)
        | WindowChange::BackfillSection(record, _)
        | WindowChange::Drop(record)
        | WindowChange::Erase(record)
        | WindowChange::Restore(record)) = self;
        record
    }

    /// Computes the packed window state after the change. An empty result means that the state is dropped.
    pub(crate) fn apply(&self, definition: &Definition, window_state: WindowState<'_>) -> Vec<u8> {
        let Definition { layout, ready } = definition;
        match self {
            WindowChange::Event(event) => window_state.fold(layout, Event(event.value())),
            WindowChange::Events(events) => window_state.fold_all(layout, Events(events.value())),
            WindowChange::Backfill(rebuilt) => {
                window_state.backfill(layout, *ready, WindowState(rebuilt.value()))
            }
            WindowChange::BackfillSection(rebuilt, ready) => {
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

/// A change together with the window state that it applies to. Its result is computed at most once.
///
/// The primary keeps one for each change that it has admitted, so that later writes can read the result
/// before it commits. The commit then reuses that result if it can.
#[derive(Debug)]
pub(crate) struct Fold {
    /// The window state before the change, if the entity has one.
    pub(crate) before: Option<Record>,
    pub(crate) change: WindowChange,
    pub(crate) definition: Arc<Definition>,
    /// The packed window state after the change, once it has been computed.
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
        let is_reusable = self.after.is_some()
            && Arc::ptr_eq(&self.definition, definition)
            && self.change == *change
            && self.starts_from(before);
        if is_reusable { self.after.take() } else { None }
    }

    /// Whether the fold starts from this window state. Only the values of the records matter, not their
    /// versions or expiry times.
    fn starts_from(&self, before: Option<&Record>) -> bool {
        self.before.as_ref() == before || window_state_in(self.before.as_ref()).0 == window_state_in(before).0
    }
}

/// The key of the window state that a row belongs to. The entity is the affinity of the row's key, the part
/// that chooses its partition.
pub(crate) fn entity_of(key: &Key) -> Result<Key> {
    Ok(Key::new(KeyRef::Bytes(key.affinity().unwrap_or_default()), None)?)
}

/// The seq of a row's first write, from its column `__created`. A row from before the map had rolling
/// features lacks that column, and gives the seq of its last write.
pub(crate) fn created(plan: &Plan, row: &Record) -> i64 {
    let stored = RowRef::trusted(&plan.schema, row.value()).ok().and_then(|row| row.i64(plan.created));
    stored.unwrap_or(row.row_version().0 as i64)
}

/// The window state in a record, or an empty one if there is no record.
pub(crate) fn window_state_in(record: Option<&Record>) -> WindowState<'_> {
    WindowState(record.map_or(&[], Record::value))
}

/// Applies committed changes to window states.
#[derive(Debug, Default)]
pub(crate) struct WindowStates {
    /// The definitions as of the last committed entry.
    pub(crate) definitions: Definitions,
    /// At a learner, the changes that wait until the window states are copied. `None` at all other times.
    waiting: Option<Vec<CommittedChange>>,
}

/// A committed change with all that is needed to apply it later: the definition, the seq and the time of its
/// entry.
#[derive(Debug)]
struct CommittedChange {
    map: MapId,
    change: WindowChange,
    definition: Arc<Definition>,
    version: RowVersion,
    time: Timestamp,
}

impl WindowStates {
    /// The state of a learner whose copy begins under these definitions. It holds changes back until
    /// [`WindowStates::end_copy`].
    pub(crate) fn awaiting_copy(definitions: Definitions, store: &mut Writer) -> Self {
        let waiting = if Mutant::FoldsBeforeCopy.is_on() { None } else { Some(Vec::new()) };
        let mut window_states = WindowStates { definitions: Definitions::new(), waiting };
        for (map, definition) in &definitions {
            window_states.define(*map, definition, store);
        }
        window_states
    }

    /// Applies the changes that were held back, once all window states have been copied.
    pub(crate) fn end_copy(&mut self, store: &mut Writer) {
        for change in self.waiting.take().unwrap_or_default() {
            change.apply(None, store);
        }
    }

    /// Sets the definition of a map or a section, and creates its hidden tables if they do not exist.
    pub(crate) fn define(&mut self, map: MapId, definition: &Arc<Definition>, store: &mut Writer) {
        store.change_maps(&[map.window_states(), map.delivery_watermarks()], &[]);

        // The entity of a section may live in another partition. Its events get there through a queue, the
        // map's outbox.
        let is_section = map != map.owner();
        if is_section {
            store.change_maps(&[map.outbox()], &[]);
        }

        store.set_ready_series(map.window_states(), definition.ready);
        self.definitions.insert(map, definition.clone());
    }

    /// Drops the definitions and the hidden tables of these maps, and of their sections.
    pub(crate) fn drop_maps(&mut self, dropped: &[MapId], store: &mut Writer) {
        if dropped.is_empty() {
            return;
        }

        for (map, _) in self.definitions.extract_if(.., |map, _| dropped.contains(&map.owner())) {
            store.change_maps(&[], &[map.window_states(), map.outbox()]);
        }
        for map in dropped {
            store.change_maps(&[], &map.lazy_tables());
        }
    }

    /// Applies a change of a committed entry, or holds it back during a copy. `admitted` is the primary's
    /// fold of that change, which may have the result already.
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

        // A learner's copy of the window state may have been taken after this entry. Folding the event again
        // would count it twice.
        let is_applied = before.as_ref().is_some_and(|before| before.row_version() >= self.version);
        if is_applied && !Mutant::FoldsTwice.is_on() {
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

        // The expiry time tells the primary when the entity has been idle for so long that it can be dropped.
        let expires_at = match self.change {
            // An erasure is not an event, so it does not extend that time.
            WindowChange::Erase(_) => before.as_ref().and_then(Record::expires_at),
            _ => Some(Timestamp(self.time.0.saturating_add(self.definition.layout.retention_ms()))),
        };
        let parts = Parts { row_version: self.version, expires_at, ..Parts::of(entity, &after) };
        store.put(table, hash, Record::new(&parts));
    }
}
