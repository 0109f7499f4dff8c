//! Log entries.

use std::sync::Arc;

use embergrid_types::{
    CatalogVersion, Error, Fingerprint, MapId, Position, RemovalCause, RequestId, RowVersion, SessionId,
    Timestamp,
};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{
    sessions,
    window_states::{Definition, WindowChange},
};
use crate::{
    partition::{request::Outcome, view::Cutover},
    store::Record,
};

/// One entry of the partition's log. It holds results and no operations to compute (rule 8), so every replica
/// applies it alike.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// Its position in the log.
    pub position: Position,
    /// Partition time: never below that of the entry before, except at a reset (rule 56).
    pub time: Timestamp,
    /// The catalog version in effect after it.
    pub view: CatalogVersion,
    /// The request that it answers, with the answer.
    pub answered: Option<Answered>,
    /// The changes; none if it only records an answer.
    pub changes: Changes,
}

/// The changes of an entry. A row with its event or its watermark needs no allocation.
pub type Changes = SmallVec<[Change; 2]>;

/// A request and its answer. Every replica keeps them for retries.
#[derive(Clone, Debug, PartialEq)]
pub struct Answered {
    /// The request.
    pub id: RequestId,
    /// The session's watermark when it sent the request: answers below are dropped.
    pub acknowledged_below: u64,
    /// The fingerprint of the request.
    pub fingerprint: Fingerprint,
    /// The map of a request with an idempotency key. Its answer is dropped with it.
    pub map: Option<MapId>,
    /// The answer.
    pub answer: Answer,
}

/// A session whose kept answers are evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictedSession {
    /// The session.
    pub id: SessionId,
    /// Its answers below this number are dropped, and requests below it are refused: they may have been
    /// executed.
    pub below: u64,
}

/// The result of a request. Refusals are rare, and boxed to keep the type small.
pub type Answer = Result<Outcome, Box<Error>>;

/// One change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Change {
    /// A row is written.
    Put {
        /// The map.
        map: MapId,
        /// The row before.
        old: Option<Record>,
        /// The row after.
        new: Record,
    },
    /// Scores or backfilled features are added to a row. Its version stays (rule 10).
    Scored {
        /// The map.
        map: MapId,
        /// The row before.
        old: Record,
        /// The row after.
        new: Record,
    },
    /// The lifetime of a row changes: its expiry, or its source's mark. Its version stays.
    Ttl {
        /// The map.
        map: MapId,
        /// The row before.
        old: Record,
        /// The row after.
        new: Record,
    },
    /// A row is removed.
    Remove {
        /// The map.
        map: MapId,
        /// The row before.
        old: Record,
    },
    /// A row has expired.
    Expire {
        /// The map.
        map: MapId,
        /// The row before.
        old: Record,
    },
    /// A row of a cache is evicted.
    Evict {
        /// The map.
        map: MapId,
        /// The row before.
        old: Record,
    },
    /// The cut-over to a version of the catalog (rule 9).
    Catalog(Arc<Cutover>),
    /// The answers that are kept for these sessions are evicted (rule 11).
    EvictSessions(Box<[EvictedSession]>),
    /// A session has ended.
    EndSession(SessionId),
    /// The window states of a map get series, or their series become ready (rule 34).
    Define {
        /// The map.
        map: MapId,
        /// The definition from here on.
        definition: Arc<Definition>,
    },
    /// The window state of an entity changes. An event follows the put of its row, in the same entry.
    Window {
        /// The map.
        map: MapId,
        /// The change.
        change: WindowChange,
    },
    /// The answers of the idempotency keys that were last used before this time are dropped (rule 85).
    ExpireKeys(Timestamp),
    /// The events of an outbox are delivered up to a version, and are dropped (rule 63).
    Trim {
        /// The outbox.
        outbox: MapId,
        /// The trim point: the version of the last dropped event.
        upto: RowVersion,
        /// The size of the dropped events, for memory accounting.
        bytes: u64,
    },
}

impl Change {
    /// The row that changes: its map, the row before and the row after.
    pub fn row(&self) -> Option<(MapId, Option<&Record>, Option<&Record>)> {
        match self {
            Change::Put { map, old, new } => Some((*map, old.as_ref(), Some(new))),
            Change::Scored { map, old, new } | Change::Ttl { map, old, new } => {
                Some((*map, Some(old), Some(new)))
            }
            Change::Remove { map, old } | Change::Expire { map, old } | Change::Evict { map, old } => {
                Some((*map, Some(old), None))
            }
            Change::Catalog(_)
            | Change::EvictSessions(_)
            | Change::EndSession(_)
            | Change::ExpireKeys(_)
            | Change::Trim { .. }
            | Change::Define { .. }
            | Change::Window { .. } => None,
        }
    }

    /// The cause of a removal that nobody has asked for.
    pub fn cause(&self) -> Option<RemovalCause> {
        match self {
            Change::Expire { .. } => Some(RemovalCause::Expired),
            Change::Evict { .. } => Some(RemovalCause::Evicted),
            _ => None,
        }
    }

    /// The bytes that it takes beside its own, without rows.
    fn extra_size(&self) -> usize {
        match self {
            Change::Catalog(catalog) => catalog.size(),
            Change::EvictSessions(evicted) => size_of_val(&**evicted),
            Change::Window { change, .. } => 2 * size_of::<Change>() + change.record().size(),
            _ => 0,
        }
    }
}

impl Entry {
    /// The rows before and after its first change.
    pub(crate) fn first_rows(&self) -> (Option<&Record>, Option<&Record>) {
        self.changes.first().and_then(Change::row).map_or((None, None), |(_, old, new)| (old, new))
    }

    /// About how many bytes it adds to rows, window states and the answers of idempotency keys. What it frees
    /// is not subtracted.
    pub fn added_bytes(&self) -> usize {
        let size = |row: Option<&Record>| row.map_or(0, Record::size);
        let added = |change: &Change| match change {
            Change::Window { change: WindowChange::Drop(_) | WindowChange::Erase(_), .. } => 0,
            Change::Window { change, .. } => change.record().size(),
            _ => change.row().map_or(0, |(_, old, new)| size(new).saturating_sub(size(old))),
        };
        let keyed = self.answered.as_ref().filter(|answered| answered.id.session.is_keyed());
        self.changes.iter().map(added).sum::<usize>() + keyed.map_or(0, sessions::keyed_bytes_of)
    }

    /// The bytes of the delivered events that it removes from outboxes.
    pub fn trimmed_bytes(&self) -> usize {
        let trimmed = |change: &Change| match change {
            Change::Remove { map, old } if map.is_outbox() => old.size(),
            Change::Trim { bytes, .. } => *bytes as usize,
            _ => 0,
        };
        self.changes.iter().map(trimmed).sum()
    }

    /// About how many bytes it takes on the wire.
    pub fn payload(&self) -> usize {
        let rows = self.changes.iter().filter_map(Change::row);
        let rows = rows.flat_map(|(_, old, new)| [old, new]).flatten().map(Record::size).sum::<usize>();
        let answer = self.answered.as_ref().map_or(0, |answered| match &answered.answer {
            Ok(outcome) => outcome.size(),
            Err(error) => error.message.len() + error.hint.as_ref().map_or(0, |hint| hint.len()),
        });
        let extra = self.changes.iter().map(Change::extra_size).sum::<usize>();
        size_of::<Entry>() + rows + answer + extra
    }
}
