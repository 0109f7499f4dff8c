//! The data that a job and a primary exchange while window states are rebuilt (protocol rules 36 and 91).

use std::sync::{Arc, atomic::AtomicUsize};

use embergrid_catalog::RebuildScope;
use embergrid_types::{Key, MapId};
use serde::{Deserialize, Serialize};

use crate::store::Record;

/// The window states that a pass rebuilds. Its `Arc` identifies a journal, which ends when the pass drops it.
#[derive(Clone, Debug)]
pub struct Rebuild {
    pub(crate) scope: RebuildScope,
    /// Whether it replaces only the series that are not ready.
    pub(crate) is_backfill: bool,
    /// The limit for the journals of all its clones together. One that grows beyond it is dropped, and its
    /// partition starts over.
    pub(crate) max_bytes: usize,
    pub(crate) total_bytes: Arc<AtomicUsize>,
}

impl Rebuild {
    pub(crate) fn new(scope: RebuildScope, is_backfill: bool, max_bytes: usize) -> Self {
        Rebuild { scope, is_backfill, max_bytes, total_bytes: Arc::default() }
    }
}

/// A place in the journalled events of one window state.
#[derive(Clone, Debug)]
pub struct JournalPosition {
    /// The map or the section that keeps the window state.
    pub(crate) id: MapId,
    pub(crate) entity: Key,
    /// The bytes of its events that the job has read.
    pub(crate) offset: usize,
}

/// The journalled events of one window state after a [`JournalPosition`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalReading {
    pub(crate) events: Vec<u8>,
    /// For the map's own entity, the number of series that this partition serves. The others await their
    /// backfill.
    pub(crate) ready_series: usize,
}

/// A window state that a job has folded.
#[derive(Clone, Debug)]
pub struct RebuiltState {
    /// The map or the section that keeps it.
    pub(crate) id: MapId,
    /// Under the key of its entity.
    pub(crate) state: Record,
    /// The bytes of the entity's journal that the job has taken into account.
    pub(crate) offset: usize,
}
