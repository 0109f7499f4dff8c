//! The eight bytes that a source may keep with a row.
//!
//! In a state map they tell a resync which rows its source has put (protocol rule 98). Events are never
//! swept, so in an event map they hold the origin's position of the row's last label change instead (rule
//! 97).

use embergrid_types::{ConnectorId, SplitId};

/// The low bits of a position that are kept. The other bits of the mark are the low ones of the source's id.
const POSITION_BITS: u32 = 48;
const POSITION_MASK: u64 = (1 << POSITION_BITS) - 1;

/// The source that has put a row, and the split of that record, with the low 32 bits of each; or
/// [a position](Self::at_position).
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

    /// Whether both are of one source, and this split was opened first. Splits are compared as serial numbers
    /// (RFC 1982).
    pub(crate) fn precedes(self, other: SourceMark) -> bool {
        self.shares_source(other) && other.split.wrapping_sub(self.split).cast_signed() > 0
    }

    /// The mark of a change that a source has read at this position of its origin's log.
    pub(crate) fn at_position(source: ConnectorId, position: u64) -> Self {
        let both = (source.0 << POSITION_BITS) | (position & POSITION_MASK);
        Self::unpack(both.to_le_bytes())
    }

    /// Whether both are positions of one source, and this one is earlier. Positions are compared as serial
    /// numbers too.
    pub(crate) fn is_earlier_position(self, other: SourceMark) -> bool {
        let this = u64::from_le_bytes(self.pack());
        let other = u64::from_le_bytes(other.pack());
        let distance = other.wrapping_sub(this) & POSITION_MASK;
        this >> POSITION_BITS == other >> POSITION_BITS && (1..=POSITION_MASK / 2).contains(&distance)
    }

    pub(super) fn pack(self) -> [u8; Self::BYTES] {
        (u64::from(self.source) << 32 | u64::from(self.split)).to_le_bytes()
    }

    pub(super) fn unpack(packed: [u8; Self::BYTES]) -> Self {
        let both = u64::from_le_bytes(packed);
        SourceMark { source: (both >> 32) as u32, split: both as u32 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_ordered_only_within_a_source_and_across_their_overflow() {
        let at = |source, position| SourceMark::at_position(ConnectorId(source), position);
        assert!(at(1, 5).is_earlier_position(at(1, 6)));
        assert!(at(1, POSITION_MASK).is_earlier_position(at(1, POSITION_MASK + 2)));
        for other in [at(1, 5), at(1, 4), at(2, 6)] {
            assert!(!at(1, 5).is_earlier_position(other));
        }
    }
}
