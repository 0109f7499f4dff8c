//! The state of a replica, cut into parts for copying.
//!
//! The parts serve two purposes. In a *fill*, the primary sends them one by one to a learner, a new replica,
//! while writes go on. A snapshot on disk holds all of them as of one moment.
//!
//! A full copy is `Begin`, `Rows`, `Ended`, `Sessions`, `Log` and `Check`, in this order. A learner with a
//! disk gets `Shipped` parts before these, instead of `Log`. A learner that only has to catch up gets
//! `Resume` and `Check`.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_types::{CatalogVersion, MapId, Position, Seq, SessionId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{entry::Entry, sessions::SessionCopy, state::ReplicaState, window_states::Definitions};
use crate::{partition::view::Cutover, store::Record};

/// The state of a replica at one log position.
#[derive(Debug)]
pub struct Snapshot {
    /// The committed state, from [`Part::Begin`] to [`Part::Check`], without the retained log.
    pub parts: Vec<Part>,
    /// The uncommitted entries after it.
    pub tail: Vec<Arc<Entry>>,
    /// The catalog version of the last purge, the deletion of logs that hold erased rows, that the state has
    /// applied.
    pub purged: CatalogVersion,
}

/// One part of a fill.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Part {
    /// Begins the copy: the learner drops its state, and follows the log after `at`.
    Begin {
        /// The *pinned* entry: the last one that the primary had committed when the copy began.
        at: Position,
        /// Partition time as of that entry.
        time: Timestamp,
        /// The catalog as of that entry, with all maps.
        catalog: Arc<Cutover>,
        /// The definitions of window states, the summaries behind rolling features, as of that entry.
        definitions: Definitions,
    },
    /// Rows of one map, or the records of one of its hidden tables.
    Rows {
        /// The map.
        map: MapId,
        /// The rows.
        rows: Vec<Record>,
    },
    /// Ended sessions. This part follows the last rows.
    Ended(Vec<SessionId>),
    /// Open sessions, with the answers that are kept for retries.
    Sessions(Vec<SessionCopy>),
    /// Entries of the retained log. The newest part comes first.
    Log {
        /// The position before the first of them.
        floor: Position,
        /// The entries, oldest first.
        entries: Vec<Arc<Entry>>,
    },
    /// The last part: the checksum that the learner's rows must have.
    Check {
        /// The entry as of which it was computed.
        at: Position,
        /// The checksum over all rows.
        checksum: u64,
    },
    /// Begins a fill without a copy: the learner keeps its state, and gets the entries that it has missed
    /// (rule 40).
    Resume {
        /// The last entry that the learner has committed.
        at: Position,
    },
    /// Committed entries for the learner's disk, before [`Part::Begin`]. The oldest part comes first.
    Shipped {
        /// The seq before the first of them.
        after: Seq,
        /// The entries, oldest first.
        entries: Vec<Arc<Entry>>,
    },
}

impl Part {
    /// The part that begins a copy at the last committed entry.
    pub(crate) fn begin(state: &ReplicaState) -> Part {
        let catalog = Arc::new(state.catalog());
        let definitions = state.window_states.definitions.clone();
        Part::Begin { at: state.committed(), time: state.time, catalog, definitions }
    }

    /// The approximate size of its rows and entries, in bytes.
    pub fn payload(&self) -> usize {
        match self {
            Part::Log { entries, .. } | Part::Shipped { entries, .. } => {
                entries.iter().map(|entry| entry.payload()).sum()
            }
            Part::Rows { rows, .. } => rows.iter().map(Record::size).sum(),
            _ => 0,
        }
    }
}
