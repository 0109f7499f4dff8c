//! Sets of lanes. A compiled program runs over a batch of rows, and the *lane* of a row is its index in that
//! batch.

/// The most rows of a batch.
pub const MAX_LANES: usize = u64::BITS as usize;

/// A set of lanes, one bit for each. It iterates in ascending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LaneMask(pub(super) u64);

impl LaneMask {
    /// All lanes of a batch of 1 to [`MAX_LANES`] rows.
    pub fn all(rows: usize) -> Self {
        LaneMask(u64::MAX >> (MAX_LANES - rows))
    }

    /// Whether a lane is in the set.
    pub fn contains(self, lane: usize) -> bool {
        (self.0 >> lane) & 1 == 1
    }

    /// The lanes that are in either set.
    #[must_use]
    pub fn union(self, other: LaneMask) -> LaneMask {
        LaneMask(self.0 | other.0)
    }

    /// The lanes that are not in the other set.
    #[must_use]
    pub fn without(self, other: LaneMask) -> LaneMask {
        LaneMask(self.0 & !other.0)
    }

    /// Adds a lane.
    pub fn insert(&mut self, lane: usize) {
        self.0 |= 1 << lane;
    }

    /// Removes a lane.
    pub fn remove(&mut self, lane: usize) {
        self.0 &= !(1 << lane);
    }
}

impl Iterator for LaneMask {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        if self.0 == 0 {
            return None;
        }
        let lane = self.0.trailing_zeros() as usize;
        // Clears the lowest set bit.
        self.0 &= self.0 - 1;
        Some(lane)
    }
}
