//! The timers of a worker: one deadline for each of its *units*, which are its partitions.
//!
//! The worker needs the earliest deadline after every tick, and a tick changes only a few. So they are kept
//! in a tournament tree, in which an update takes logarithmic time, and the minimum is at the root.

/// A tournament tree of deadlines in microseconds, laid out like a binary heap.
///
/// The root is at index 1, and the children of node `i` are at `2 * i` and `2 * i + 1`. The second half of
/// the vector holds the leaves, one for each unit. Each inner node has the earlier deadline of its two
/// children.
pub(super) struct Deadlines(Vec<u64>);

impl Deadlines {
    /// Creates a tree in which no unit has a deadline. That is represented by `u64::MAX`.
    pub(super) fn new(units: usize) -> Self {
        Deadlines(vec![u64::MAX; 2 * units.max(1)])
    }

    pub(super) fn earliest(&self) -> u64 {
        self.0[1]
    }

    pub(super) fn get(&self, unit: usize) -> u64 {
        self.0[self.0.len() / 2 + unit]
    }

    #[inline]
    pub(super) fn set(&mut self, unit: usize, mut due_us: u64) {
        // Walk up from the leaf until a node keeps its value. `node ^ 1` is the sibling.
        let mut node = self.0.len() / 2 + unit;
        while node > 0 && self.0[node] != due_us {
            self.0[node] = due_us;
            due_us = due_us.min(self.0[node ^ 1]);
            node /= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn the_root_has_the_earliest(units in 1..12_usize, changes in vec((0..12_usize, 0..9_u64), 0..60)) {
            let mut deadlines = Deadlines::new(units);
            let mut plain = vec![u64::MAX; units];
            for (unit, due_us) in changes {
                deadlines.set(unit % units, due_us);
                plain[unit % units] = due_us;
                assert_eq!(Some(&deadlines.earliest()), plain.iter().min());
                assert_eq!(deadlines.get(unit % units), due_us);
            }
        }
    }
}
