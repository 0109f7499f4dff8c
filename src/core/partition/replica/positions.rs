//! Positions: values that only rise, and that record how much of some input a partition has applied.
//!
//! Input that may arrive twice is made idempotent by a position. There is one for each split of a source
//! connector, such as a Kafka topic partition (protocol rule 70), for each update job (rule 83), and for each
//! partition that delivers events to this one (rule 64). Input at or below the position is skipped.
//!
//! Each position is a row of a hidden table, under the id of its split, job or partition, and changes in the
//! same entry as the data that it counts. So it is replicated, logged, copied and checksummed with the rows.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::{Key, KeyRef};

use crate::store::Record;

/// The value of a position. The default value stands for a position that has no row yet.
pub(crate) trait Monotonic: Default {
    /// Whether this position is strictly later than `other`.
    fn is_above(&self, other: &Self) -> bool;

    /// The value of the position's row.
    fn pack(&self) -> impl AsRef<[u8]>;

    /// The inverse of [`Monotonic::pack`]. Returns `None` for malformed bytes.
    fn unpack(packed: &[u8]) -> Option<Self>;

    /// The position that a row stores, or the default if the row is absent or malformed.
    fn of(row: Option<&Record>) -> Self {
        row.and_then(|row| Self::unpack(row.value())).unwrap_or_default()
    }
}

impl Monotonic for u64 {
    fn is_above(&self, other: &Self) -> bool {
        self > other
    }

    fn pack(&self) -> impl AsRef<[u8]> {
        self.to_le_bytes()
    }

    fn unpack(packed: &[u8]) -> Option<Self> {
        Some(u64::from_le_bytes(*packed.first_chunk()?))
    }
}

/// The key of a position's row.
#[inline]
pub(crate) fn key_of(id: u64) -> Key {
    Key::new(KeyRef::I64(id.cast_signed()), None).expect("an integer is a valid key")
}

/// The inverse of [`key_of`].
pub(crate) fn id_of(row: &Record) -> Option<u64> {
    match KeyRef::from_packed(row.key()) {
        Ok(KeyRef::I64(id)) => Some(id.cast_unsigned()),
        _ => None,
    }
}
