//! The data that a job and a primary exchange while window states are rebuilt (protocol rules 36 and 91).
//!
//! A *window state* is the summary of an entity's events, from which its rolling features are read. A job can
//! compute it again from the stored rows, but new events keep arriving meanwhile. So the primary records
//! those in a *journal*. The job hands in each [`RebuiltState`] with the place in the journal that it has
//! reached, and the primary adds the rest before it swaps the state in.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::{Arc, atomic::AtomicUsize};

use embergrid_catalog::RebuildScope;
use embergrid_types::{Key, MapId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::store::Record;

/// One attempt to rebuild window states. Its `Arc` identifies a journal, which ends when the job drops it.
#[derive(Clone, Debug)]
pub struct Rebuild {
    /// The window states that are rebuilt.
    pub(crate) scope: RebuildScope,
    /// Whether it replaces only the *series* (the parts of a state, one for each aggregated value) that were
    /// added and lack the earlier events, instead of the whole state.
    pub(crate) is_backfill: bool,
    /// The limit for the journals of all its clones together. A journal that grows beyond it is dropped, and
    /// its partition starts over.
    pub(crate) max_bytes: usize,
    /// The present size of those journals.
    pub(crate) total_bytes: Arc<AtomicUsize>,
}

impl Rebuild {
    pub(crate) fn new(scope: RebuildScope, is_backfill: bool, max_bytes: usize) -> Self {
        Rebuild { scope, is_backfill, max_bytes, total_bytes: Arc::default() }
    }
}

/// The latest event time among the rows that a backfill has not brought into the added series.
#[derive(Clone, Copy, Debug)]
pub enum SeedHorizon {
    /// It has read the rows in memory, and so lacks those that have expired in the partition.
    Partition,
    /// It has read the map's archive, and lacks the events up to this time, if any.
    Archive(Option<Timestamp>),
}

/// A place in the journalled events of one window state.
#[derive(Clone, Debug)]
pub struct JournalPosition {
    /// The map that keeps the window state, or its *section* if the state is that of another entity than the
    /// map's own.
    pub(crate) id: MapId,
    pub(crate) entity: Key,
    /// The bytes of its events that the job has read.
    pub(crate) offset: usize,
}

/// The journalled events of one window state after a [`JournalPosition`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalReading {
    /// The events, packed as in the journal.
    pub(crate) events: Vec<u8>,
    /// For the map's own entity, the number of series that this partition serves. The others await their
    /// backfill.
    pub(crate) ready_series: usize,
}

/// A window state that a job has computed.
#[derive(Clone, Debug)]
pub struct RebuiltState {
    /// The map or the section that keeps it.
    pub(crate) id: MapId,
    /// The window state, under the key of its entity.
    pub(crate) state: Record,
    /// The bytes of the entity's journal that the job has taken into account.
    pub(crate) offset: usize,
}
