//! The mark by which a resync finds the rows that its source has put (protocol rule 98).

use embergrid_base::types::SplitId;

/// The source that has put a row, and the split of that record. It holds the low 32 bits of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceMark {
    source: u32,
    split: u32,
}

impl SourceMark {
    pub(super) const BYTES: usize = 8;

    pub(crate) fn new(source: u64, split: SplitId) -> Self {
        SourceMark { source: source as u32, split: split.0 as u32 }
    }

    pub(crate) fn shares_source(self, other: SourceMark) -> bool {
        self.source == other.source
    }

    /// Whether both are of one source, and this split was opened first. Splits are compared as serial numbers (RFC 1982).
    pub(crate) fn precedes(self, other: SourceMark) -> bool {
        self.shares_source(other) && other.split.wrapping_sub(self.split).cast_signed() > 0
    }

    pub(super) fn pack(self) -> [u8; Self::BYTES] {
        (u64::from(self.source) << 32 | u64::from(self.split)).to_le_bytes()
    }

    pub(super) fn unpack(packed: [u8; Self::BYTES]) -> Self {
        let both = u64::from_le_bytes(packed);
        SourceMark { source: (both >> 32) as u32, split: both as u32 }
    }
}
