//! The deadlines of a worker's units, in a tournament tree: a binary heap whose leaves are the units.

/// Each inner node has the earlier deadline of its two children. The root is at index 1.
pub(super) struct Deadlines(Vec<u64>);

impl Deadlines {
    /// No unit has a deadline, which is written as `u64::MAX`.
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
