//! Journals of the events that reach window states while a job rebuilds these from the stored rows (protocol
//! rules 36 and 91).
//!
//! A window state summarizes the recent events of one entity. Writes go on while a job computes it again, so
//! the job's result would lack their events. Therefore the job first has the primary open a *journal*, which
//! records every new event for the window states in question. The journalled events are folded into the
//! rebuilt state before it replaces the live one.
//!
//! A journal is kept only in the memory of its primary. It ends with that primary, when the job drops its
//! [`Rebuild`], or when it outgrows its limit. A job that finds its journal gone starts over.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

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

/// The approximate memory that an entity takes in a journal, in addition to its key and its events.
const ENTITY_BYTES: usize = 3 * size_of::<Vec<u8>>();

/// The open journals of a primary. Usually there are none.
#[derive(Debug, Default)]
pub(crate) struct Journals(Vec<Journal>);

/// The journal of one rebuild. It names a window state by the id of its map or section of context, and by the
/// packed key of its entity.
#[derive(Debug)]
pub(crate) struct Journal {
    /// Identifies the journal, and says which window states it covers. The job holds the strong reference.
    rebuild: Weak<Rebuild>,
    /// The events of each window state, packed as [`Events`]. Each is prefixed with 8 bytes: the id of its
    /// row, or 0.
    events: BTreeMap<(MapId, Vec<u8>), Vec<u8>>,
    /// The window states that were dropped on request since the journal was opened.
    forgotten: BTreeSet<(MapId, Vec<u8>)>,
    /// The bytes that this journal has added to `total_bytes`.
    bytes: usize,
    /// The bytes of all journals that share the limit of the rebuild.
    total_bytes: Arc<AtomicUsize>,
}

impl Journals {
    /// Opens an empty journal for a rebuild. If the job has opened one before, this one replaces it.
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

    /// The journal of a rebuild. Fails with `conflict` if it is gone, which makes the job start over.
    pub(crate) fn of(&self, rebuild: &Arc<Rebuild>) -> Result<&Journal> {
        let journal = self.0.iter().find(|journal| journal.rebuild.as_ptr() == Arc::as_ptr(rebuild));
        journal.ok_or_else(|| {
            Error::conflict("the journal of new events has overflowed, or has ended with its primary")
        })
    }

    /// Records an event that is appended to the log.
    ///
    /// Only an event that was delivered from another partition names its `row`. The job may also have pulled
    /// that event from the row itself, and must not count it twice.
    #[inline]
    pub(crate) fn note(&mut self, id: MapId, entity: &[u8], row: Option<RowId>, event: &[u8]) {
        self.record(id, entity, |journal| {
            let row_id = row.map_or(0, |row| row.0);
            journal.push(id, entity, &[&row_id.to_le_bytes(), event].concat())
        });
    }

    /// Records that a window state is dropped on request, so that no rebuild in progress brings it back.
    pub(crate) fn forget(&mut self, id: MapId, entity: &[u8]) {
        self.record(id, entity, |journal| {
            journal.forgotten.insert((id, entity.to_vec()));
            entity.len() + ENTITY_BYTES
        });
    }

    /// Frees the journals whose jobs have dropped their [`Rebuild`].
    pub(crate) fn sweep(&mut self) {
        self.0.retain(|journal| journal.rebuild.strong_count() > 0);
    }

    /// Applies `change` to every journal that covers a window state. `change` returns the bytes that it has
    /// added.
    ///
    /// Drops the journals that are abandoned, or exceed their limit by this change.
    #[inline]
    fn record(&mut self, id: MapId, entity: &[u8], change: impl Fn(&mut Journal) -> usize) {
        self.0.retain_mut(|journal| {
            let Some(rebuild) = journal.rebuild.upgrade() else { return false };
            if !rebuild.scope.contains(id, entity) {
                return true;
            }

            let added = change(journal);
            journal.bytes += added;
            let total_bytes = journal.total_bytes.fetch_add(added, Relaxed) + added;
            total_bytes <= rebuild.max_bytes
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

    /// Appends an event to those of a window state, and returns the bytes that this has allocated.
    fn push(&mut self, id: MapId, entity: &[u8], event: &[u8]) -> usize {
        let events = self.events.entry((id, entity.to_vec())).or_default();
        let old_capacity = events.capacity();
        Events::push(events, event);

        let entity_bytes = if old_capacity == 0 { entity.len() + ENTITY_BYTES } else { 0 };
        events.capacity() - old_capacity + entity_bytes
    }

    /// The packed events of a window state from a byte offset on. [`journalled`] unpacks them.
    pub(crate) fn since(&self, id: MapId, entity: &[u8], offset: usize) -> &[u8] {
        self.events.get(&(id, entity.to_vec())).and_then(|events| events.get(offset..)).unwrap_or_default()
    }
}

/// Unpacks events of a journal, each with its row if it names one.
pub(crate) fn journalled(packed: &[u8]) -> impl Iterator<Item = (Option<RowId>, Event<'_>)> {
    Events(packed).filter_map(|item| {
        let (row_id, event) = item.0.split_first_chunk()?;
        let row = match u64::from_le_bytes(*row_id) {
            0 => None,
            id => Some(RowId(id)),
        };
        Some((row, Event(event)))
    })
}
