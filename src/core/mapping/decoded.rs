//! The write that a source connector's record becomes, and the limit on the size of a record.
//!
//! A [`Decoded`] says which row the record concerns, and what happens to it. The connector adds the record's
//! split (its topic partition, file or replication slot) and its offset there, and sends the resulting
//! [`SourceRecord`] to the row's partition.

use embergrid_base::row::SortKey;
use embergrid_types::{Error, Key, Offset, Result, SplitId, Timestamp};

use crate::partition::{MapView, RecordOp, SnapshotKind, SourceRecord};

/// The row that a record is about, and its effect on it.
#[derive(Clone, Debug)]
pub struct Decoded {
    /// The row's key, converted to the map's key type. It includes the affinity, the value that chooses the
    /// row's partition.
    pub key: Key,
    /// The operation on the row.
    pub op: RecordOp,
    /// The columns that are null only because the record lacks their fields: see [`SourceRecord::absent`].
    pub absent: Vec<u16>,
    /// Whether an expression has computed a time in January 1970, which suggests that it assumes the wrong
    /// unit. This only raises a warning, and is not sent to the partition.
    pub has_time_in_1970: bool,
    /// Whether the source's filter, `where`, has dropped the record. `op` then only removes the row, or sets
    /// its labels (the columns whose values become known later).
    pub is_filtered: bool,
    /// The position of the change in the upstream database's log, by which a redelivery is recognized.
    pub position: Option<u64>,
    /// The time of the upstream change, if it is known. It dates a label that states no time.
    pub changed_at: Option<Timestamp>,
    /// Set if the record is a row of a snapshot of its table, and not a change.
    pub snapshot: Option<SnapshotKind>,
}

impl Decoded {
    /// A write for a record that has all of its fields, and no upstream position or time.
    #[inline]
    pub fn new(key: Key, op: RecordOp) -> Self {
        Decoded {
            key,
            op,
            absent: Vec::new(),
            has_time_in_1970: false,
            is_filtered: false,
            position: None,
            changed_at: None,
            snapshot: None,
        }
    }

    /// Converts it to the form that is sent to its partition.
    #[inline]
    pub fn into_record(self, split: SplitId, offset: Offset) -> SourceRecord {
        let Decoded { key, op, absent, is_filtered, position, changed_at, snapshot, has_time_in_1970: _ } =
            self;
        SourceRecord {
            absent,
            is_filtered,
            position,
            changed_at,
            snapshot,
            ..SourceRecord::new(split, offset, key, op)
        }
    }

    /// The event time and the key of the written row, by which `map load` would sort it. `None` if no whole
    /// row is written, or the map has no rolling features and thus no event time.
    pub fn sort_key(&self, map: &MapView) -> Option<SortKey> {
        let time = map.rolling.as_ref()?.time_in(self.op.row()?)?;
        Some(SortKey { time_us: time.as_micros(), key: self.key.clone() })
    }
}

/// The largest record that is decoded.
pub const MAX_RECORD_BYTES: usize = 4 << 20;

/// Fails as `invalid` for a record of more than [`MAX_RECORD_BYTES`].
pub fn check_size(record: &[u8]) -> Result<()> {
    if record.len() > MAX_RECORD_BYTES { Err(too_long()) } else { Ok(()) }
}

/// The error with which an oversized record is set aside as a dead letter.
pub fn too_long() -> Error {
    Error::invalid(format!("the record has more than {} MiB", MAX_RECORD_BYTES >> 20))
}
