//! Batches of a source's records, and the watermarks that make them idempotent (protocol rules 69 to 71).
//!
//! A source connector reads records from an *upstream* system, such as Kafka, files or PostgreSQL. Its input
//! consists of *splits*: ordered sequences of records, each with an offset, such as a topic partition or a
//! file. The reader sends each partition its records in a [`SourceBatch`], and gets a [`BatchReply`].
//!
//! After a failure, records are read and sent again. So each partition keeps a *watermark* for each split,
//! the offset of the last record that it has applied, and skips the records up to there. The watermark is a
//! row of the hidden table [`WATERMARKS`](embergrid_types::MapId::WATERMARKS), and changes in the same entry
//! as the record's row.
//!
//! The effect of a record depends on its map. In a *state map*, every write replaces the row. In an *event
//! map*, the first write fixes it, and later ones mostly change only its *labels*, values that become known
//! afterwards.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::num::NonZeroI64;

use bytes::Bytes;
use embergrid_base::row::Patch;
use embergrid_catalog::Source;
use embergrid_types::{BatchRank, Class, ConnectorId, Error, Key, Offset, RowVersion, SplitId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{
    partition::{
        replica::positions::{Monotonic, id_of, key_of},
        request::{Op, PutMode},
        view::{View, sources::SplitView},
    },
    store::Record,
};

/// The records of one source for one partition.
///
/// The reply is a [`BatchReply`]. An error that is [about a record](is_rejection) always concerns the first
/// one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SourceBatch {
    /// The [resource version](embergrid_catalog::Connector::resource_version) of the source that has decoded
    /// the records.
    pub resource_version: u64,
    /// The ranges that it covers, of different splits. It has all records of these ranges that belong to the
    /// partition.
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
    /// Whether the record stands for one that the source's `where` filter has dropped. It then removes the
    /// row, or brings only the labels of an event. Most such records find no row.
    pub is_filtered: bool,
    /// The position of the change in the upstream system's own log, if the record states one. A change that
    /// is delivered again has a new offset, but the same position.
    pub position: Option<u64>,
    /// The time of the change upstream, if that is known. It dates a label that states no time, however far
    /// behind the source is.
    pub changed_at: Option<Timestamp>,
    /// Set if the record is a row of a snapshot of its table, and not a change.
    pub snapshot: Option<SnapshotKind>,
    /// The record's ranks, its places in the order of the records that are sent with it and count for the
    /// same entity. The reader fills them in (rule 93).
    pub ranks: Vec<BatchRank>,
    /// The admission time of its event, which the reader fills in too: see
    /// [`Precedence`](embergrid_types::Precedence).
    pub batch_time_us: Option<NonZeroI64>,
    /// Set if this is the retry of a dead letter, a record that was given up earlier.
    pub guard: Option<Box<RetryGuard>>,
}

/// The way in which a row of a snapshot becomes an event, if the map lacks it (protocol rule 98).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotKind {
    /// It is scored and decided like a new row.
    Live,
    /// It is loaded as history: a later replay computes its context, and it gets no decision.
    History,
}

/// The condition of a retried record, which takes the place of a watermark (protocol rule 100).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RetryGuard {
    /// The record's source.
    pub source: ConnectorId,
    /// The record fails with `conflict` unless its row still has this version, or is still absent.
    pub expected: Option<RowVersion>,
}

impl SourceBatch {
    /// The batch that retries one record. It has no range and moves no watermark, so the source need not be
    /// running.
    pub fn retry(source: &Source, mut record: SourceRecord, expected: Option<RowVersion>) -> Self {
        // A resync removes the rows that were last put through an older split. So the record claims the
        // newest split, which keeps its row from being removed.
        record.split = source.splits.keys().next_back().copied().unwrap_or(record.split);
        record.offset = Offset::ZERO;
        record.guard = Some(Box::new(RetryGuard { source: source.connector.id, expected }));

        SourceBatch {
            resource_version: source.connector.resource_version,
            ranges: Vec::new(),
            records: vec![record],
        }
    }

    /// Looks up the split of each range in the catalog, and for a retried record its source. An item is
    /// `None` if `view` does not know it.
    pub fn splits<'v>(&self, view: &'v View) -> impl Iterator<Item = Option<&'v SplitView>> {
        let splits = self.ranges.iter().map(move |range| view.splits.get(&range.split));
        let guard = self.records.first().and_then(|record| record.guard.as_deref());
        let retried = guard.map(|guard| view.retries.get(&guard.source));
        splits.chain(retried)
    }
}

impl SourceRecord {
    /// A record that has all of its fields, and no ranks yet.
    #[inline]
    pub fn new(split: SplitId, offset: Offset, key: Key, op: RecordOp) -> Self {
        SourceRecord {
            split,
            offset,
            key,
            op,
            absent: Vec::new(),
            is_filtered: false,
            position: None,
            changed_at: None,
            snapshot: None,
            ranks: Vec::new(),
            batch_time_us: None,
            guard: None,
        }
    }
}

/// The effect of a record on its row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordOp {
    /// Writes this packed row, which was checked against the map's schema; or the bytes of a plain map.
    Put(Bytes),
    /// Writes a row that the map may have had before. Its kind says what happens if the map lacks the row
    /// (protocol rule 97).
    Replace(Box<Replacement>),
    /// Sets columns. If there is no row, it is rejected, or queued in a map with an archive.
    Update(Box<Patch>),
    /// The row was deleted upstream. Only a state map removes it: see
    /// [`DeleteEffect`](embergrid_catalog::DeleteEffect).
    Remove,
    /// Keeps the stored row from the `Sweep` of this split. The row still exists upstream, but its values
    /// could not be read (rule 98).
    Keep,
    /// Ends a *resync*, in which the source has read its whole table again through a new split. It removes
    /// the rows that the source has put through older splits (rule 98). The record's key is ignored.
    Sweep,
}

/// A row after an upstream `UPDATE`. Columns are given by their indices in the schema that has packed it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// As in [`RecordOp::Put`], but the `unchanged` columns are null, even if they are not nullable.
    pub row: Bytes,
    /// The columns that the upstream system has left out. They keep their stored values.
    pub unchanged: Vec<u16>,
    /// Whether the key or the affinity may have changed upstream, without the record telling the old one.
    pub may_have_moved: bool,
    /// The replacement's cause, which decides its effect if the map lacks the row.
    pub kind: ReplacementKind,
}

/// The cause of a [`Replacement`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplacementKind {
    /// The row was changed upstream. If it is missing, a state map inserts it. An event map skips it, because
    /// the event may have expired or been erased, or may have counted under another key.
    #[default]
    Update,
    /// A snapshot has read a row that may be new to the map. It is an event only if it is newer than every
    /// expired row.
    Upsert,
    /// The record only rewrites a stored row, which keeps its expiry.
    Refresh,
}

impl RecordOp {
    /// Turns a put or a replacement into a replacement of this kind. Other operations stay as they are.
    pub fn mark_as(&mut self, kind: ReplacementKind) {
        match self {
            RecordOp::Put(row) => {
                let row = std::mem::take(row);
                *self = RecordOp::Replace(Box::new(Replacement { row, kind, ..Replacement::default() }));
            }
            RecordOp::Replace(replacement) => replacement.kind = kind,
            _ => {}
        }
    }

    /// The operation's kind, if it is a replacement.
    #[inline]
    pub fn replacement_kind(&self) -> Option<ReplacementKind> {
        if let RecordOp::Replace(replacement) = self { Some(replacement.kind) } else { None }
    }

    /// The row of a put or an upsert, the operations that can create an event.
    #[inline]
    pub fn event_row(&self) -> Option<&Bytes> {
        match self {
            RecordOp::Put(row) => Some(row),
            RecordOp::Replace(replacement) if replacement.kind == ReplacementKind::Upsert => {
                Some(&replacement.row)
            }
            _ => None,
        }
    }

    /// The whole row that it writes.
    #[inline]
    pub fn row(&self) -> Option<&Bytes> {
        match self {
            RecordOp::Put(row) => Some(row),
            RecordOp::Replace(replacement) => Some(&replacement.row),
            RecordOp::Update(_) | RecordOp::Remove | RecordOp::Keep | RecordOp::Sweep => None,
        }
    }

    /// The bytes of its values.
    #[inline]
    pub fn size(&self) -> usize {
        match self {
            RecordOp::Update(patch) => patch.size(),
            other => other.row().map_or(0, Bytes::len),
        }
    }

    /// The client operation that comes closest to this one. The write path starts from it, and refines it
    /// when it sees the stored row.
    #[inline]
    pub(crate) fn to_op(&self) -> Op {
        if let Some(row) = self.row() {
            return Op::Put { value: row.clone(), mode: PutMode::Always, want_old: false, ttl: None };
        }
        match self {
            RecordOp::Update(patch) => Op::Patch(Patch::clone(patch)),
            RecordOp::Keep => Op::SetTtl { ttl: None },
            _ => Op::Remove { expected: None, want_old: false },
        }
    }
}

/// A partition's reply to a [`SourceBatch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchReply {
    /// The first records are committed. If that is all of them, the watermarks have reached the ends of the
    /// ranges.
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
    /// The events that were older than their entity's newest, but not too late to get their features.
    pub late: u32,
    /// The removals.
    pub removals: u32,
    /// The upstream updates, in an event map.
    pub replacements: u32,
    /// The removals and those updates that found no row.
    pub unmatched: u32,
    /// The records whose labels were queued, because their rows were not in memory.
    pub queued: u32,
    /// The upserts that were skipped, because their rows may have expired or been erased.
    pub skipped: u32,
    /// The column of a label that a snapshot has left true without a time.
    pub undated_label: Option<u16>,
    /// The puts over an event of another time, which were therefore not counted.
    pub overwrites: u32,
    /// The records that differed from their stored event in a column that cannot change.
    pub differing: u32,
    /// The index of such a column, for the last of them.
    pub differing_column: Option<u16>,
    /// The changes that were skipped, because their row has the labels of a later
    /// [position](SourceRecord::position).
    pub redelivered: u32,
    /// The replacements that [may have moved](Replacement::may_have_moved) a row of a state map, and found no
    /// row.
    pub untraced: u32,
    /// The records that do not count among those of the source: the ones that only serve a resync, and the
    /// [filtered](SourceRecord::is_filtered) ones that found no row.
    pub markers: u32,
}

/// Whether a partition's error is about the first record of a batch. The reader then gives that record up,
/// and stores it as a dead letter.
pub fn is_rejection(error: &Error) -> bool {
    matches!(error.class, Class::Invalid | Class::NotFound)
}

/// The encoding of the rows of [`WATERMARKS`](embergrid_types::MapId::WATERMARKS).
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

    /// The watermark that a row stores. Without a row, it is `start`, the offset at which the split begins.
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
