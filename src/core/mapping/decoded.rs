//! The write that a record has become, and the limit on the size of a record.

use embergrid_base::row::SortKey;
use embergrid_types::{Error, Key, Offset, Result, SplitId, Timestamp};

use crate::partition::{MapView, RecordOp, SnapshotKind, SourceRecord};

/// The row that a record is about, and its effect on it.
#[derive(Clone, Debug)]
pub struct Decoded {
    /// With the affinity, and of the map's key type.
    pub key: Key,
    /// What happens to the row.
    pub op: RecordOp,
    /// See [`SourceRecord::absent`].
    pub absent: Vec<u16>,
    /// Whether one of its times suggests that its expression has the wrong unit.
    pub has_time_in_1970: bool,
    /// See [`SourceRecord::is_filtered`].
    pub is_filtered: bool,
    /// See [`SourceRecord::position`].
    pub position: Option<u64>,
    /// See [`SourceRecord::changed_at`].
    pub changed_at: Option<Timestamp>,
    /// See [`SourceRecord::snapshot`].
    pub snapshot: Option<SnapshotKind>,
}

impl Decoded {
    /// A change that has all of its fields, and no position at the origin.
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

    /// The record for its partition, at this place in its source.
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

    /// The place of the written row in the order of `map load`; none unless the map has rolling features.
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

/// The reason for the dead letter of an oversized record.
pub fn too_long() -> Error {
    Error::invalid(format!("the record has more than {} MiB", MAX_RECORD_BYTES >> 20))
}
