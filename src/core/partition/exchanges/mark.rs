//! The mark that a target keeps for each map and source partition (protocol rules 65 and 92).

use embergrid_types::{Position, Seq};

use crate::partition::{
    messages::exchange::{Delivery, POSITION_BYTES},
    replica::positions::Monotonic,
};

/// How far the events of a source have been folded.
#[derive(Debug, Default)]
pub(super) struct Mark {
    /// The number of the last event.
    pub(super) number: Position,
    /// Fencing token: the start of the epoch in which the source has sent that event.
    fence: Position,
}

impl Mark {
    /// The mark after a delivery; none if that is empty.
    pub(super) fn after(delivery: &Delivery) -> Option<Self> {
        let (generation, epoch) = delivery.sent_in;
        let fence = Position { generation, epoch, seq: Seq(0) };
        Some(Mark { number: delivery.events.last()?.number(), fence })
    }

    /// Whether an event that is announced for `earliest` or later may have been folded. A later primary may
    /// have delivered an earlier attempt of the same write, whose number is lower.
    pub(super) fn may_cover(&self, earliest: Position) -> bool {
        self.number >= earliest || self.fence > earliest
    }
}

impl Monotonic for Mark {
    fn is_above(&self, other: &Self) -> bool {
        self.number.is_above(&other.number)
    }

    fn pack(&self) -> impl AsRef<[u8]> {
        let mut packed = [0; 2 * POSITION_BYTES];
        packed[..POSITION_BYTES].copy_from_slice(self.number.pack().as_ref());
        packed[POSITION_BYTES..].copy_from_slice(self.fence.pack().as_ref());
        packed
    }

    fn unpack(packed: &[u8]) -> Option<Self> {
        let (number, fence) = packed.split_at_checked(POSITION_BYTES)?;
        Some(Mark { number: Position::unpack(number)?, fence: Position::unpack(fence)? })
    }
}
