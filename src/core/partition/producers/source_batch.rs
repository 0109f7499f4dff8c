//! Batches of a source's records, and the watermarks that make them idempotent (protocol rules 69 to 71).
//!
//! A *watermark* is the offset of the last record of a split that a partition has applied. It is a row of the hidden table
//! [`MapId::WATERMARKS`], and changes in the entry that writes the record's row.

use std::sync::Arc;

use bytes::Bytes;
use embergrid_base::{
    row::Patch,
    types::{Class, ConnectorId, Error, Key, MapId, Offset, SplitId, Timestamp, Turn},
};
use serde::{Deserialize, Serialize};

use super::positions::{Monotonic, id_of, key_of};
use crate::{
    catalog::Source,
    partition::{KeyVersion, Op, PutMode, SourceRules, View},
    store::Record,
};

/// The records of one source for one partition.
///
/// The reply is a [`BatchReply`]. An error that is [about a record](is_refusal) always concerns the first one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SourceBatch {
    /// The [resource version](crate::catalog::Connector::resource_version) of the source that has decoded the records.
    pub resource_version: u64,
    /// The ranges that it covers, of different splits. It has all records of these ranges that belong to the partition.
    pub ranges: Vec<SplitRange>,
    /// The records. Those of one split have rising offsets.
    pub records: Vec<SourceRecord>,
}

/// The offsets of a split above `after`, up to and including `upto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitRange {
    /// The split.
    pub split: SplitId,
    /// The partition's watermark must be at least this.
    pub after: Offset,
    /// Its watermark once it has taken the batch.
    pub upto: Offset,
}

/// A decoded record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SourceRecord {
    /// Its split.
    pub split: SplitId,
    /// Its offset there.
    pub offset: Offset,
    /// The key of its row, with the affinity.
    pub key: Key,
    /// Its effect.
    pub op: RecordOp,
    /// The columns whose fields it lacks, by their indices in the schema that has packed its row.
    pub absent: Vec<u16>,
    /// Whether the record is a removal or a marker for a record that the source's `where` has dropped. Most of those have no row.
    pub is_filtered: bool,
    /// Whether the row may have been outside of `where`: the record is for an update or a resync, and not for an insert.
    pub enters_filter: bool,
    /// The record's turns in its round, which the reader fills in (rule 93).
    pub turns: Vec<Turn>,
    /// Set if it is a dead letter that is sent again.
    pub guard: Option<Box<RetryGuard>>,
}

/// The condition of a retried record, which takes the place of a watermark (protocol rule 100).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RetryGuard {
    /// The record's source.
    pub source: ConnectorId,
    /// The record fails with `conflict` unless its key still has this version.
    pub expected: KeyVersion,
}

impl SourceBatch {
    /// The batch that retries one record. It has no range and moves no watermark, so the source need not be running.
    pub fn retry(source: &Source, mut record: SourceRecord, expected: KeyVersion) -> Self {
        // The mark of the newest split saves the row from a resync that is under way.
        record.split = source.splits.keys().next_back().copied().unwrap_or(record.split);
        record.offset = Offset::ZERO;
        record.guard = Some(Box::new(RetryGuard { source: source.connector.id, expected }));
        SourceBatch {
            resource_version: source.connector.resource_version,
            ranges: Vec::new(),
            records: vec![record],
        }
    }

    /// The split of each range, or the source of a retried record; none for one that the view lacks.
    pub fn splits<'v>(&self, view: &'v View) -> impl Iterator<Item = Option<&'v SplitView>> {
        let guard = self.records.first().and_then(|record| record.guard.as_deref());
        let splits = self.ranges.iter().map(move |range| view.splits.get(&range.split));
        splits.chain(guard.map(|guard| view.retries.get(&guard.source)))
    }
}

impl SourceRecord {
    /// A record that has all of its fields, and no turns yet.
    #[inline]
    pub fn new(split: SplitId, offset: Offset, key: Key, op: RecordOp) -> Self {
        SourceRecord {
            split,
            offset,
            key,
            op,
            absent: Vec::new(),
            is_filtered: false,
            enters_filter: false,
            turns: Vec::new(),
            guard: None,
        }
    }
}

/// The effect of a record on its row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordOp {
    /// Writes this packed row, which was checked against the map's schema; or the bytes of a plain map.
    Put(Bytes),
    /// Writes a row that the map may have had before. It is an event only if it cannot have been counted (protocol rule 97).
    Replace(Box<Replacement>),
    /// Sets columns. It is refused if there is no row.
    Update(Box<Patch>),
    /// Removes the row, if there is one.
    Remove,
    /// Removes a row that the origin still has: it has left `where`, or has moved. A later write of its successor's key
    /// gets the row's values back (rule 97).
    Withdraw(Box<Successor>),
    /// Follows a row outside of `where` to its successor, or to its deletion. It changes only tombstones: a stored row of the key
    /// is another row of the origin.
    Track(Option<Box<Successor>>),
    /// Saves the stored or retained row from the sweep of this split: the origin still has it, but its values could not be read
    /// (rule 98). If the record [is filtered](SourceRecord::is_filtered), it saves only a retained row.
    Keep,
    /// Removes the rows that the source has put through older splits (rule 98). The record's key is ignored.
    Sweep,
}

/// The next version of a row at the origin, as far as it concerns a row that is not in the map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    /// The successor's key in the map.
    pub key: Key,
    /// The names of the `bool` labels that were true at the origin before, and no longer are, each with the time that it states.
    pub revoked: Vec<(String, Option<Timestamp>)>,
}

impl Successor {
    /// A successor that keeps the labels.
    pub fn at(key: Key) -> Box<Self> {
        Box::new(Successor { key, revoked: Vec::new() })
    }
}

/// A row after an `UPDATE` at the origin. Columns are given by their indices in the schema that has packed it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// As in [`RecordOp::Put`], but the `unchanged` columns are null, even if they are not nullable.
    pub row: Bytes,
    /// The columns that the origin has left out. They keep their stored values.
    pub unchanged: Vec<u16>,
    /// The `bool` labels that were true at the origin before, and no longer are.
    pub revoked: Vec<u16>,
    /// Whether the origin may have changed the key or the affinity without telling the old one.
    pub may_have_moved: bool,
    /// The replacement's cause, which decides its effect if the map lacks the row.
    pub kind: ReplacementKind,
}

/// The cause of a [`Replacement`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplacementKind {
    /// The origin has changed a row, and its key is not known to have changed.
    #[default]
    Update,
    /// The row had another key or affinity before.
    Move,
    /// The source cannot tell whether the row is new to the map.
    Upsert,
    /// A resync has read the row again. It only rewrites a stored or retained row, and keeps its expiry.
    Refresh,
}

impl RecordOp {
    /// Makes a put or a replacement a replacement of this kind.
    pub fn mark_as(&mut self, kind: ReplacementKind) {
        if let RecordOp::Put(row) = self {
            let row = std::mem::take(row);
            *self = RecordOp::Replace(Box::new(Replacement { row, kind, ..Replacement::default() }));
        } else if let RecordOp::Replace(replacement) = self {
            replacement.kind = kind;
        }
    }

    /// The operation's kind, if it is a replacement.
    #[inline]
    pub fn replacement_kind(&self) -> Option<ReplacementKind> {
        if let RecordOp::Replace(replacement) = self { Some(replacement.kind) } else { None }
    }

    /// The row of a put or an upsert, which is expected to be an event.
    #[inline]
    pub fn event_row(&self) -> Option<&Bytes> {
        self.row().filter(|_| matches!(self.replacement_kind(), None | Some(ReplacementKind::Upsert)))
    }

    /// The whole row that it writes.
    #[inline]
    pub fn row(&self) -> Option<&Bytes> {
        match self {
            RecordOp::Put(row) => Some(row),
            RecordOp::Replace(replacement) => Some(&replacement.row),
            RecordOp::Update(_)
            | RecordOp::Remove
            | RecordOp::Withdraw(_)
            | RecordOp::Track(_)
            | RecordOp::Keep
            | RecordOp::Sweep => None,
        }
    }

    /// Whether the record removes the stored row.
    #[inline]
    pub fn is_removal(&self) -> bool {
        matches!(self, RecordOp::Remove | RecordOp::Withdraw(_))
    }

    /// The version that the origin still has of a row that is no longer in the map.
    pub fn successor(&self) -> Option<&Successor> {
        match self {
            RecordOp::Withdraw(next) | RecordOp::Track(Some(next)) => Some(next),
            _ => None,
        }
    }

    /// Whether the record only serves a resync or a tombstone, and so does not count among the source's records.
    #[inline]
    pub fn is_marker(&self) -> bool {
        matches!(self, RecordOp::Track(_) | RecordOp::Keep | RecordOp::Sweep)
    }

    /// The bytes of its values.
    #[inline]
    pub fn size(&self) -> usize {
        match self {
            RecordOp::Update(patch) => patch.size(),
            other => other.row().map_or(0, Bytes::len),
        }
    }

    /// The nearest operation of a client, which the stage `Resolve` refines.
    #[inline]
    pub(crate) fn to_op(&self) -> Op {
        match (self, self.row()) {
            (_, Some(row)) => {
                Op::Put { value: row.clone(), mode: PutMode::Always, want_old: false, ttl: None }
            }
            (RecordOp::Update(patch), _) => Op::Patch(Patch::clone(patch)),
            (RecordOp::Keep, _) => Op::SetTtl { ttl: None },
            _ => Op::Remove { expected: None, want_old: false },
        }
    }
}

/// A partition's reply to a [`SourceBatch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchReply {
    /// The first records are committed. If that is all of them, the watermarks have reached the ends of the ranges.
    Taken {
        /// Their number.
        records: u32,
        /// The number of those among them that had been applied before.
        repeats: u32,
        /// Whether any of them came too late to get its rolling features.
        too_late: bool,
        /// The effects of those that were applied now.
        counts: RecordCounts,
    },
    /// A watermark is below the start of its range: the partition has lost records. Nothing was done.
    Gap,
}

/// Counts of the applied records of a batch, for the source's status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordCounts {
    /// The events that were older than their entity's newest, but within the lateness.
    pub late: u32,
    /// The removals.
    pub removals: u32,
    /// The replacements under the same key, in a map with rolling features.
    pub replacements: u32,
    /// The removals and replacements that found no row.
    pub unmatched: u32,
    /// The rows that have moved or returned without their features, decisions and the labels of other writers, or after a rebuild.
    pub recreated: u32,
    /// The upserts that were skipped, because their rows may have expired.
    pub skipped: u32,
    /// The puts over an event of another time, which were therefore not counted.
    pub overwrites: u32,
    /// The replacements that [may have moved](Replacement::may_have_moved), and found no row.
    pub untraced: u32,
    /// The [markers](RecordOp::is_marker), and the [filtered](SourceRecord::is_filtered) removals that found no row.
    pub markers: u32,
}

/// Whether a partition's error is about the first record of a batch, which then becomes a dead letter.
pub fn is_refusal(error: &Error) -> bool {
    matches!(error.class, Class::Invalid | Class::NotFound)
}

/// An open split, as partitions know it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SplitView {
    /// The map of its source.
    pub map: MapId,
    /// The watermark of a partition that has stored none, or a lower one.
    pub start: Offset,
    /// The resource version whose batches are taken; none while the source should not run.
    pub resource_version: Option<u64>,
    pub(crate) rules: Arc<SourceRules>,
}

/// The encoding of the rows of [`MapId::WATERMARKS`].
pub struct Watermark;

impl Watermark {
    /// The key of a split's watermark.
    pub fn key(split: SplitId) -> Key {
        key_of(split.0)
    }

    /// The split of a row.
    pub fn split(row: &Record) -> Option<SplitId> {
        id_of(row).map(SplitId)
    }

    /// The watermark of a split that begins at `start`, given its row.
    pub fn offset(row: Option<&Record>, start: Offset) -> Offset {
        start.max(Monotonic::of(row))
    }
}

impl Monotonic for Offset {
    fn is_above(&self, other: &Self) -> bool {
        self > other
    }

    fn pack(&self) -> impl AsRef<[u8]> {
        (u128::from(self.major) << 64 | u128::from(self.minor)).to_le_bytes()
    }

    fn unpack(packed: &[u8]) -> Option<Self> {
        let stored = u128::from_le_bytes(packed.try_into().ok()?);
        Some(Offset { major: (stored >> 64) as u64, minor: stored as u64 })
    }
}
