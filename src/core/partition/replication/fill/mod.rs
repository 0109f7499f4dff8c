//! State transfer: fills a learner with a copy of the partition (protocol rule 17).
//!
//! The primary pins its last committed entry and replicates every later entry to the learner, as it does to
//! backups. At the same time it copies the state up to there in parts, one in flight at a time: rows,
//! sessions, the retained log, and at last a checksum to compare.
//!
//! There is no snapshot: rows are copied shard by shard, each in its version of that moment, which may be
//! newer or older than the last entry that the learner has applied. The learner takes a row only if it has
//! none under that key and has not removed one. A row that it has comes from an entry after the pinned one,
//! so it is at least as new. A row that it gets too early will be written again by the entries that it has
//! yet to apply.
//!
//! A learner that has kept an older state answers the first part with its position. If the primary's log
//! reaches back that far, in memory or on disk, nothing is copied: the entries follow, then the checksum.
//!
//! A learner with a disk that is copied gets the older log first, onto its disk: see [`shipping`].
//!
//! There is one fill for a join id and a tenure of the primary. A learner that cannot go on is proposed for
//! removal, and its successor has another join id. A new primary starts the fill from the beginning.

mod receive;

mod send;
mod shipping;
mod snapshot;

use std::sync::Arc;

use embergrid_types::{MapId, Position, Seq, SessionId, Timestamp};
pub(crate) use receive::Receiver;
pub(super) use send::Sender;
use serde::{Deserialize, Serialize};
pub(super) use shipping::Shipment;
pub use snapshot::Snapshot;

use crate::{
    partition::{Cutover, Definitions, Entry, SessionCopy, replica::state::ReplicaState},
    store::Record,
};

/// About how many bytes of rows, answers or entries one part holds. While a node handles a part, its other
/// work waits.
const PART_BYTES: usize = 128 << 10;

/// The two ways to fill a learner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FillKind {
    /// It gets a copy of the whole partition.
    Copy,
    /// It keeps its state, and gets the entries that it has missed (rule 40).
    CatchUp,
}

impl FillKind {
    /// The name used in metrics.
    pub fn name(self) -> &'static str {
        match self {
            FillKind::Copy => "copy",
            FillKind::CatchUp => "catch_up",
        }
    }
}

/// One part of a fill.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Part {
    /// Begins the fill: the learner drops its state, and entries after `at` follow.
    Begin {
        /// The pinned entry.
        at: Position,
        /// Partition time as of it.
        time: Timestamp,
        /// The catalog as of it, with all maps.
        catalog: Arc<Cutover>,
        /// The definitions of window states as of it.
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
    /// Instead of a copy: the learner keeps its state, and the entries after it follow (rule 40).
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
    /// The part that pins the last committed entry.
    fn begin(state: &ReplicaState) -> Part {
        let catalog = Arc::new(state.catalog());
        let definitions = state.window_states.definitions.clone();
        Part::Begin { at: state.committed(), time: state.time, catalog, definitions }
    }

    /// About how many bytes its rows and entries take.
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
