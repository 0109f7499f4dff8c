//! Journals: the events that reach window states while a job rebuilds them from rows (protocol rules 36 and
//! 91).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use embergrid_definitions::rolling::{Event, Events, RowId};
use embergrid_types::{Error, MapId, Result};

use crate::partition::messages::rebuild::Rebuild;

/// The overhead of an entity in a journal.
const ENTITY_BYTES: usize = 3 * size_of::<Vec<u8>>();

/// The journals of a primary.
#[derive(Debug, Default)]
pub(crate) struct Journals(Vec<Journal>);

#[derive(Debug)]
pub(crate) struct Journal {
    rebuild: Weak<Rebuild>,
    events: BTreeMap<(MapId, Vec<u8>), Vec<u8>>,
    /// The window states that were forgotten on request since it was opened.
    forgotten: BTreeSet<(MapId, Vec<u8>)>,
    bytes: usize,
    total_bytes: Arc<AtomicUsize>,
}

impl Journals {
    pub(crate) fn open(&mut self, rebuild: &Arc<Rebuild>) {
        self.0.retain(|journal| journal.rebuild.upgrade().is_some_and(|other| !Arc::ptr_eq(&other, rebuild)));
        self.0.push(Journal {
            rebuild: Arc::downgrade(rebuild),
            events: BTreeMap::new(),
            forgotten: BTreeSet::new(),
            bytes: 0,
            total_bytes: rebuild.total_bytes.clone(),
        });
    }

    pub(crate) fn of(&self, rebuild: &Arc<Rebuild>) -> Result<&Journal> {
        let journal = self.0.iter().find(|journal| journal.rebuild.as_ptr() == Arc::as_ptr(rebuild));
        journal.ok_or_else(|| {
            Error::conflict("the journal of new events has overflowed, or has ended with its primary")
        })
    }

    /// Records an event that is appended to the log. Only a delivered one names its row.
    #[inline]
    pub(crate) fn note(&mut self, id: MapId, entity: &[u8], row: Option<RowId>, event: &[u8]) {
        self.record(id, entity, |journal| {
            journal.push(id, entity, &[&row.map_or(0, |row| row.0).to_le_bytes(), event].concat())
        });
    }

    /// Keeps the rebuilds under way from bringing a forgotten window state back.
    pub(crate) fn forget(&mut self, id: MapId, entity: &[u8]) {
        self.record(id, entity, |journal| {
            journal.forgotten.insert((id, entity.to_vec()));
            entity.len() + ENTITY_BYTES
        });
    }

    /// Frees the journals whose passes have ended.
    pub(crate) fn sweep(&mut self) {
        self.0.retain(|journal| journal.rebuild.strong_count() > 0);
    }

    /// Changes the journals that cover a window state. `change` returns the bytes that it has added.
    #[inline]
    fn record(&mut self, id: MapId, entity: &[u8], change: impl Fn(&mut Journal) -> usize) {
        self.0.retain_mut(|journal| {
            let Some(rebuild) = journal.rebuild.upgrade() else { return false };
            if !rebuild.scope.contains(id, entity) {
                return true;
            }
            let added = change(journal);
            journal.bytes += added;
            journal.total_bytes.fetch_add(added, Relaxed) + added <= rebuild.max_bytes
        });
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

impl Journal {
    pub(crate) fn is_forgotten(&self, id: MapId, entity: &[u8]) -> bool {
        self.forgotten.contains(&(id, entity.to_vec()))
    }

    fn push(&mut self, id: MapId, entity: &[u8], event: &[u8]) -> usize {
        let events = self.events.entry((id, entity.to_vec())).or_default();
        let before = events.capacity();
        Events::push(events, event);
        events.capacity() - before + if before == 0 { entity.len() + ENTITY_BYTES } else { 0 }
    }

    /// The packed events of an entity from an offset on.
    pub(crate) fn since(&self, id: MapId, entity: &[u8], offset: usize) -> &[u8] {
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
