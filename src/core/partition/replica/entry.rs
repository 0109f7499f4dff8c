//! The entries of a partition's log.
//!
//! Every change of a partition is an [`Entry`], including expiry, changes of the catalog and the end of a
//! session. The primary makes the entry, and every replica applies all of its [`Change`]s once it is
//! committed. A change of a row holds the whole row before and after, so subscribers can be served from the
//! log alone.
//!
//! An entry also carries the answer to the request that caused it. So a later primary can answer a retry
//! without executing the request again.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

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

/// One entry of the partition's log. It holds results, not operations to execute, so every replica applies it
/// alike (rule 8).
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// Its position in the log.
    pub position: Position,
    /// Partition time, the clock that entries carry. It is never below that of the entry before, unless an
    /// operator has reset it (rule 56).
    pub time: Timestamp,
    /// The catalog version in effect after it.
    pub view: CatalogVersion,
    /// The request that it answers, with the answer.
    pub answered: Option<Answered>,
    /// The changes; none if it only records an answer.
    pub changes: Changes,
}

/// The changes of an entry. Two fit inline, so a row together with its event or its source's watermark needs
/// no allocation.
pub type Changes = SmallVec<Change, 2>;

/// A request and its answer. Every replica keeps them for retries.
#[derive(Clone, Debug, PartialEq)]
pub struct Answered {
    /// The request.
    pub id: RequestId,
    /// The session had received the answers to all its requests below this number, so those can be dropped.
    pub acknowledged_below: u64,
    /// For a request with an idempotency key, the user and a hash that tell a retry from another request with
    /// that key.
    pub fingerprint: Fingerprint,
    /// The map of a request with an idempotency key. The kept answer is dropped when that map is.
    pub map: Option<MapId>,
    /// The answer.
    pub answer: Answer,
}

/// A session whose kept answers are evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictedSession {
    /// The session.
    pub id: SessionId,
    /// Its answers below this number are dropped, and requests below it are rejected: they may have been
    /// executed.
    pub below: u64,
}

/// The result of a request. Rejections are rare, and boxed to keep the type small.
pub type Answer = Result<Outcome, Box<Error>>;

/// One change that an entry makes.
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
    /// A row keeps its version and its values, so subscribers get no event. It gets another expiry, another
    /// packing from a compaction, or another source tag, by which a source that reads its whole table again
    /// decides whether to remove it.
    Metadata {
        /// The map.
        map: MapId,
        /// The row before.
        old: Record,
        /// The row after.
        new: Record,
    },
    /// A row comes back from the map's archive (rule 120). It is no new event: no window counts it, and
    /// neither subscribers nor the archive get it again.
    Recall {
        /// The map.
        map: MapId,
        /// The row. Its key had none.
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
    /// The cut-over: another version of the catalog takes effect in this partition (rule 9).
    Catalog(Arc<Cutover>),
    /// The answers that are kept for these sessions are evicted (rule 11).
    EvictSessions(Box<[EvictedSession]>),
    /// A session has ended.
    EndSession(SessionId),
    /// The window states of a map, the summaries behind its rolling features, get a new definition:
    /// aggregated values are added, or have been backfilled (rule 34).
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
    /// The oldest events of an *outbox*, the queue of events for other partitions, have been delivered, and
    /// are dropped (rule 63).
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
    /// The map, the row before and the row after. `None` if this is not the change of a single row.
    pub fn row(&self) -> Option<(MapId, Option<&Record>, Option<&Record>)> {
        match self {
            Change::Put { map, old, new } => Some((*map, old.as_ref(), Some(new))),
            Change::Scored { map, old, new } | Change::Metadata { map, old, new } => {
                Some((*map, Some(old), Some(new)))
            }
            Change::Recall { map, new } => Some((*map, None, Some(new))),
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

    /// The cause, if the grid has removed a row by itself.
    pub fn cause(&self) -> Option<RemovalCause> {
        match self {
            Change::Expire { .. } => Some(RemovalCause::Expired),
            Change::Evict { .. } => Some(RemovalCause::Evicted),
            _ => None,
        }
    }

    /// The approximate size of its data other than rows, in bytes.
    fn extra_size(&self) -> usize {
        match self {
            Change::Catalog(catalog) => catalog.size(),
            Change::EvictSessions(evicted) => size_of_val(&**evicted),
            Change::Window { change, .. } => 2 * size_of::<Change>() + change.record().size(),
            _ => 0,
        }
    }

    /// The approximate number of bytes by which it grows a row or a window state; zero if it shrinks one.
    fn growth(&self) -> usize {
        match self {
            Change::Window { change: WindowChange::Drop(_) | WindowChange::Erase(_), .. } => 0,
            Change::Window { change, .. } => change.record().size(),
            _ => match self.row() {
                Some((_, old, new)) => row_size(new).saturating_sub(row_size(old)),
                None => 0,
            },
        }
    }
}

fn row_size(row: Option<&Record>) -> usize {
    row.map_or(0, Record::size)
}

impl Entry {
    /// The rows before and after its first change.
    pub(crate) fn first_rows(&self) -> (Option<&Record>, Option<&Record>) {
        match self.changes.first().and_then(Change::row) {
            Some((_, old, new)) => (old, new),
            None => (None, None),
        }
    }

    /// The approximate number of bytes that it adds to rows, window states and the answers of idempotency
    /// keys. Memory that it frees is not subtracted.
    pub fn added_bytes(&self) -> usize {
        let change_bytes: usize = self.changes.iter().map(Change::growth).sum();
        let key_bytes = match &self.answered {
            Some(answered) if answered.id.session.is_keyed() => sessions::keyed_bytes_of(answered),
            _ => 0,
        };
        change_bytes + key_bytes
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

    /// Its approximate size on the wire, in bytes.
    pub fn payload(&self) -> usize {
        let rows = self.changes.iter().filter_map(Change::row);
        let row_bytes: usize = rows.map(|(_, old, new)| row_size(old) + row_size(new)).sum();
        let answer_bytes = match self.answered.as_ref().map(|answered| &answered.answer) {
            Some(Ok(outcome)) => outcome.size(),
            Some(Err(error)) => error.message.len() + error.hint.as_ref().map_or(0, |hint| hint.len()),
            None => 0,
        };
        let extra_bytes: usize = self.changes.iter().map(Change::extra_size).sum();

        size_of::<Entry>() + row_bytes + answer_bytes + extra_bytes
    }
}
