//! Batches of a source's records, and the watermarks that make them idempotent (protocol rules 69 to 71).
//!
//! A *watermark* is the offset of the last record of a split that a partition has applied. It is a row of the hidden table
//! [`MapId::WATERMARKS`], and changes in the entry that writes the record's row.

use bytes::Bytes;
use embergrid_base::{
    row::Patch,
    types::{Key, MapId, Offset, SplitId, Turn},
};
use serde::{Deserialize, Serialize};

use super::positions::{Monotonic, id_of, key_of};
use crate::{
    partition::{Op, PutMode},
    store::Record,
};

/// The records of one source for one partition.
///
/// The reply is a [`BatchReply`]. An error that is [about a record](crate::ingest::is_refusal) always concerns the first one.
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
    /// The record's turns in its round, which the reader fills in (rule 93).
    pub turns: Vec<Turn>,
}

/// The effect of a record on its row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordOp {
    /// Writes this packed row, which was checked against the map's schema; or the bytes of a plain map.
    Put(Bytes),
    /// Sets columns. It is refused if there is no row.
    Update(Box<Patch>),
    /// Removes the row, if there is one.
    Remove,
}

impl RecordOp {
    /// The bytes of its values.
    pub fn size(&self) -> usize {
        match self {
            RecordOp::Put(value) => value.len(),
            RecordOp::Update(patch) => patch.size(),
            RecordOp::Remove => 0,
        }
    }

    pub(crate) fn to_op(&self) -> Op {
        match self {
            RecordOp::Put(value) => {
                Op::Put { value: value.clone(), mode: PutMode::Always, want_old: false, ttl: None }
            }
            RecordOp::Update(patch) => Op::Patch(Patch::clone(patch)),
            RecordOp::Remove => Op::Remove { expected: None, want_old: false },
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
    },
    /// A watermark is below the start of its range: the partition has lost records. Nothing was done.
    Gap,
}

/// An open split, as partitions know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SplitView {
    /// The map of its source.
    pub map: MapId,
    /// The watermark of a partition that has stored none, or a lower one.
    pub start: Offset,
    /// The resource version whose batches are taken; none while the source should not run.
    pub resource_version: Option<u64>,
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
