//! The source tag: eight bytes that a source connector may store with a row that it writes.
//!
//! The tag has one of two meanings, depending on the kind of map:
//!
//! - In a *state map*, whose rows every write replaces, it names the source and the *split* (one ordered
//!   sequence of the source's records) that have put the row. A *resync* reads the whole upstream table again
//!   through a new split, and then removes the rows that still have the tag of an older one (protocol rule
//!   98).
//! - In an *event map*, whose rows are fixed by their first write except for their labels, a resync removes
//!   nothing. There the tag holds the position, in the upstream database's log, of the last change to the
//!   row's labels, so that an earlier change that is read again can be skipped (protocol rule 97).
//!
//! Both forms keep only the low bits of their numbers, which therefore wrap around. They are compared by
//! serial number arithmetic (RFC 1982): a number is earlier than those that are less than half the range
//! ahead of it.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::{ConnectorId, SplitId};
use serde::{Deserialize, Serialize};

/// The number of low bits that a tag keeps of a position. Its other 16 bits are the low ones of the source's
/// id.
const POSITION_BITS: u32 = 48;
const POSITION_MASK: u64 = (1 << POSITION_BITS) - 1;

/// The source tag of a row.
///
/// In a state map, the fields are the low 32 bits of the source and of the split. In an event map, both
/// together hold [a position](Self::at_position). The tag itself does not record which form it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceTag {
    source: u32,
    split: u32,
}

impl SourceTag {
    pub(super) const BYTES: usize = 8;

    /// The tag of a row in a state map. `source` is a hash of the source's name and its upstream table.
    pub(crate) fn new(source: u64, split: SplitId) -> Self {
        SourceTag { source: source as u32, split: split.0 as u32 }
    }

    pub(crate) fn shares_source(self, other: SourceTag) -> bool {
        self.source == other.source
    }

    /// Whether both tags are of the same source, and this one's split was opened first.
    pub(crate) fn precedes(self, other: SourceTag) -> bool {
        let distance = other.split.wrapping_sub(self.split).cast_signed();
        self.shares_source(other) && distance > 0
    }

    /// The tag of a row in an event map, for a change that `source` has read at this position of the upstream
    /// log.
    pub(crate) fn at_position(source: ConnectorId, position: u64) -> Self {
        let bits = (source.0 << POSITION_BITS) | (position & POSITION_MASK);
        Self::unpack(bits.to_le_bytes())
    }

    /// Whether both tags are positions of the same source, and this one is earlier.
    pub(crate) fn is_earlier_position(self, other: SourceTag) -> bool {
        let this = u64::from_le_bytes(self.pack());
        let other = u64::from_le_bytes(other.pack());

        let is_same_source = this >> POSITION_BITS == other >> POSITION_BITS;
        let distance = other.wrapping_sub(this) & POSITION_MASK;
        is_same_source && (1..=POSITION_MASK / 2).contains(&distance)
    }

    pub(super) fn pack(self) -> [u8; Self::BYTES] {
        (u64::from(self.source) << 32 | u64::from(self.split)).to_le_bytes()
    }

    pub(super) fn unpack(packed: [u8; Self::BYTES]) -> Self {
        let bits = u64::from_le_bytes(packed);
        SourceTag { source: (bits >> 32) as u32, split: bits as u32 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_ordered_only_within_a_source_and_across_their_overflow() {
        let at = |source, position| SourceTag::at_position(ConnectorId(source), position);
        assert!(at(1, 5).is_earlier_position(at(1, 6)));
        assert!(at(1, POSITION_MASK).is_earlier_position(at(1, POSITION_MASK + 2)));
        for other in [at(1, 5), at(1, 4), at(2, 6)] {
            assert!(!at(1, 5).is_earlier_position(other));
        }
    }
}
