//! Journals: the events that reach window states while a job rebuilds them from rows (protocol rules 36 and 91).

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use embergrid_base::types::{Error, MapId, Result};

use crate::{
    catalog::RebuildScope,
    partition::RowId,
    rolling::{Event, Events},
};

/// The window states that a pass rebuilds. Its `Arc` identifies its journals, which end when the pass drops it.
#[derive(Debug)]
pub struct Rebuild {
    pub(crate) scope: RebuildScope,
    /// Whether it replaces only the series that are not ready.
    pub(crate) is_backfill: bool,
    /// The size at which a journal is dropped, so that the pass starts over.
    pub(crate) max_bytes: usize,
}

/// The journals of a primary.
#[derive(Debug, Default)]
pub(crate) struct Journals(Vec<Journal>);

#[derive(Debug)]
pub(super) struct Journal {
    rebuild: Weak<Rebuild>,
    events: BTreeMap<(MapId, Vec<u8>), Vec<u8>>,
    bytes: usize,
}

impl Journals {
    pub(super) fn open(&mut self, rebuild: &Arc<Rebuild>) {
        self.0.retain(|journal| journal.rebuild.upgrade().is_some_and(|other| !Arc::ptr_eq(&other, rebuild)));
        self.0.push(Journal { rebuild: Arc::downgrade(rebuild), events: BTreeMap::new(), bytes: 0 });
    }

    pub(super) fn of(&self, rebuild: &Arc<Rebuild>) -> Result<&Journal> {
        let journal = self.0.iter().find(|journal| journal.rebuild.as_ptr() == Arc::as_ptr(rebuild));
        journal.ok_or_else(|| Error::conflict("the events since the rows were read are no longer known"))
    }

    /// Records an event that is appended to the log. Only a delivered one names its row.
    #[inline]
    pub(crate) fn note(&mut self, id: MapId, entity: &[u8], row: Option<RowId>, event: &[u8]) {
        self.0.retain_mut(|journal| {
            let Some(rebuild) = journal.rebuild.upgrade() else { return false };
            if rebuild.scope.contains(id, entity) {
                journal.push(id, entity, &[&row.map_or(0, |row| row.0).to_le_bytes(), event].concat());
            }
            journal.bytes <= rebuild.max_bytes
        });
    }

    /// Makes the passes start over that rebuild a window state.
    pub(crate) fn end(&mut self, id: MapId, entity: &[u8]) {
        self.0.retain(|journal| {
            journal.rebuild.upgrade().is_some_and(|rebuild| !rebuild.scope.contains(id, entity))
        });
    }
}

impl Journal {
    fn push(&mut self, id: MapId, entity: &[u8], event: &[u8]) {
        let events = self.events.entry((id, entity.to_vec())).or_default();
        let before = events.capacity();
        Events::push(events, event);
        self.bytes += events.capacity() - before
            + if before == 0 { entity.len() + 3 * size_of::<Vec<u8>>() } else { 0 };
    }

    /// The packed events of an entity from an offset on.
    pub(super) fn since(&self, id: MapId, entity: &[u8], offset: usize) -> &[u8] {
        self.events.get(&(id, entity.to_vec())).and_then(|events| events.get(offset..)).unwrap_or_default()
    }
}

/// Unpacks events of a journal, each with its row if it names one.
pub(crate) fn journalled(packed: &[u8]) -> impl Iterator<Item = (Option<RowId>, Event<'_>)> {
    Events(packed).filter_map(|item| {
        let (row, event) = item.0.split_first_chunk()?;
        Some((Some(u64::from_le_bytes(*row)).filter(|row| *row != 0).map(RowId), Event(event)))
    })
}
