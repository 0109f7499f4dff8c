//! The replicated state of rolling features: the history of each entity (protocol rules 34 and 35).
//!
//! Histories are records in a table beside their map's ([`MapId::histories`]), so they are copied, compared and counted as
//! rows are. The version of such a record is the seq of the last entry in it.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_base::{
    mutant::Mutant,
    types::{Key, KeyRef, MapId, Result, RowVersion, Timestamp},
};
use serde::{Deserialize, Serialize};

use crate::{
    partition::Entry,
    rolling::{Event, Events, History, Layout},
    store::{Parts, Record, Writer},
};

/// The definition of a map's histories in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// The series.
    pub layout: Arc<Layout>,
    /// So many series have all events. The others were added later and await their backfill: their features are null.
    pub ready: usize,
}

/// The definitions of all maps with rolling features, and of their [sections](MapId::section).
pub type Definitions = BTreeMap<MapId, Arc<Definition>>;

/// A change of one entity's history. The key of its record is the entity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum HistoryChange {
    /// This event is folded in.
    Event(Record),
    /// These [`Events`] from other partitions are folded in.
    Events(Record),
    /// The series that are not ready are replaced by those of this history.
    Backfill(Record),
    /// The history is dropped.
    Drop(Record),
    /// The history is replaced by this one from a backup.
    Restore(Record),
}

impl HistoryChange {
    /// The entity, and what it gets.
    pub fn record(&self) -> &Record {
        let (HistoryChange::Event(record)
        | HistoryChange::Events(record)
        | HistoryChange::Backfill(record)
        | HistoryChange::Drop(record)
        | HistoryChange::Restore(record)) = self;
        record
    }

    /// The history after the change.
    pub(crate) fn apply(&self, definition: &Definition, history: History<'_>) -> Vec<u8> {
        let Definition { layout, ready } = definition;
        match self {
            HistoryChange::Event(event) => history.fold(layout, Event(event.value())),
            HistoryChange::Events(events) => history.fold_all(layout, Events(events.value())),
            HistoryChange::Backfill(rebuilt) => history.backfill(layout, *ready, History(rebuilt.value())),
            HistoryChange::Drop(_) => Vec::new(),
            HistoryChange::Restore(history) => history.value().to_vec(),
        }
    }
}

/// The key of the history that a row's key belongs to.
pub(crate) fn entity_of(key: &Key) -> Result<Key> {
    Ok(Key::new(KeyRef::Bytes(key.affinity().unwrap_or_default()), None)?)
}

/// The history in a record, if there is one.
pub(crate) fn history_in(record: Option<&Record>) -> History<'_> {
    History(record.map_or(&[], Record::value))
}

/// Applies committed changes to histories.
#[derive(Debug, Default)]
pub(crate) struct Histories {
    /// As of the last committed entry.
    pub(crate) definitions: Definitions,
    /// At a learner, the changes that wait until the histories are copied.
    waiting: Option<Vec<CommittedChange>>,
}

#[derive(Debug)]
struct CommittedChange {
    map: MapId,
    change: HistoryChange,
    definition: Arc<Definition>,
    version: RowVersion,
    time: Timestamp,
}

impl Histories {
    /// For a learner whose copy begins under these definitions.
    pub(crate) fn awaiting_copy(definitions: Definitions, store: &mut Writer) -> Self {
        let waiting = (!Mutant::FoldsBeforeCopy.is_on()).then(Vec::new);
        let mut histories = Histories { definitions: Definitions::new(), waiting };
        definitions.iter().for_each(|(map, definition)| histories.define(*map, definition, store));
        histories
    }

    /// All histories have been copied: applies the changes that they do not have yet.
    pub(crate) fn end_copy(&mut self, store: &mut Writer) {
        self.waiting.take().into_iter().flatten().for_each(|change| change.apply(store));
    }

    pub(crate) fn define(&mut self, map: MapId, definition: &Arc<Definition>, store: &mut Writer) {
        store.change_maps(&[map.histories()], &[]);
        if map != map.owner() {
            store.change_maps(&[map.outbox(), map.marks()], &[]);
        }
        self.definitions.insert(map, definition.clone());
    }

    pub(crate) fn drop_maps(&mut self, dropped: &[MapId], store: &mut Writer) {
        if dropped.is_empty() {
            return;
        }
        for (map, _) in self.definitions.extract_if(.., |map, _| dropped.contains(&map.owner())) {
            store.change_maps(&[], &[map.histories(), map.outbox(), map.marks()]);
        }
    }

    pub(crate) fn apply(&mut self, entry: &Entry, map: MapId, change: &HistoryChange, store: &mut Writer) {
        let Some(definition) = self.definitions.get(&map).cloned() else { return };
        let version = RowVersion(entry.position.seq.0);
        let change = CommittedChange { map, change: change.clone(), definition, version, time: entry.time };
        match &mut self.waiting {
            Some(waiting) => waiting.push(change),
            None => change.apply(store),
        }
    }
}

impl CommittedChange {
    fn apply(self, store: &mut Writer) {
        let (table, entity) = (self.map.histories(), self.change.record().key());
        let hash = store.hash(entity);
        let before = store.find(table, hash, entity);
        // A copied history may be ahead of the log.
        if before.as_ref().is_some_and(|before| before.row_version() >= self.version)
            && !Mutant::FoldsTwice.is_on()
        {
            return;
        }
        let after = self.change.apply(&self.definition, history_in(before.as_ref()));
        if after.is_empty() {
            return store.remove(table, hash, entity);
        }
        let expires_at = Some(Timestamp(self.time.0.saturating_add(self.definition.layout.retention_ms())));
        let parts = Parts { row_version: self.version, expires_at, ..Parts::of(entity, &after) };
        store.put(table, hash, Record::new(&parts));
    }
}
