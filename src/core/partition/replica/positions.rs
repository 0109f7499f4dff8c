//! Positions: monotonic values that commit with the rows that they count (protocol rules 64, 69 and 83).
//!
//! Each is a row of a hidden table, under the id of its split, job or source partition. So it is replicated,
//! logged, copied and checksummed with the rows.

use embergrid_types::{Key, KeyRef};

use crate::store::Record;

/// The value of a position. The default is that of a position without a row.
pub(crate) trait Monotonic: Default {
    fn is_above(&self, other: &Self) -> bool;
    fn pack(&self) -> impl AsRef<[u8]>;
    fn unpack(packed: &[u8]) -> Option<Self>;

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
    if let KeyRef::I64(id) = KeyRef::from_packed(row.key()).ok()? { Some(id.cast_unsigned()) } else { None }
}
