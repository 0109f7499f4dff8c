//! The expiry queue: rows by the time at which they are due to expire.

use std::{cmp::Reverse, collections::BinaryHeap};

use embergrid_base::types::{Key, MapId, Timestamp};

/// Below this many items, stale ones are not removed.
const SLACK: usize = 1_024;

/// One item of the queue. It is stale if the row has another expiry by now, or none.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Due {
    pub(crate) at: Timestamp,
    pub(crate) map: MapId,
    pub(crate) key: Key,
}

/// A priority queue with lazy deletion: stale items stay until there are about as many of them as of others.
#[derive(Debug, Default)]
pub(crate) struct ExpiryQueue {
    queue: BinaryHeap<Reverse<Due>>,
    /// Rows that have an expiry.
    rows: usize,
}

impl ExpiryQueue {
    /// Records that a row with an expiry is replaced or removed.
    pub(crate) fn forget_one(&mut self) {
        self.rows = self.rows.saturating_sub(1);
    }

    /// Adds a row. `is_current` tells stale items from others when there are too many.
    pub(crate) fn push(&mut self, due: Due, is_current: impl Fn(&Due) -> bool) {
        self.rows += 1;
        self.queue.push(Reverse(due));
        if self.queue.len() > 2 * self.rows + SLACK {
            let mut items = std::mem::take(&mut self.queue).into_vec();
            items.retain(|Reverse(due)| is_current(due));
            // An update keeps the row's expiry, and so adds the same item again.
            items.sort_unstable();
            items.dedup();
            self.queue = items.into();
        }
    }

    /// Removes the rows of dropped maps.
    pub(crate) fn keep_maps(&mut self, is_kept: impl Fn(MapId) -> bool) {
        self.queue.retain(|Reverse(due)| is_kept(due.map));
        self.rows = self.rows.min(self.queue.len());
    }

    /// Puts back a row that could not expire when it was due.
    pub(crate) fn postpone(&mut self, due: Due) {
        self.queue.push(Reverse(due));
    }

    /// Takes the next row that is due at `now`.
    pub(crate) fn pop(&mut self, now: Timestamp) -> Option<Due> {
        if self.next()? > now {
            return None;
        }
        self.queue.pop().map(|Reverse(due)| due)
    }

    /// When the next row is due.
    pub(crate) fn next(&self) -> Option<Timestamp> {
        self.queue.peek().map(|Reverse(due)| due.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(at: i64, key: i64) -> Due {
        Due { at: Timestamp(at), map: MapId(1), key: Key::from(key) }
    }

    #[test]
    fn soonest_first_and_not_before_time() {
        let mut expiry = ExpiryQueue::default();
        for (at, key) in [(30, 1), (10, 2), (20, 3)] {
            expiry.push(due(at, key), |_| true);
        }
        assert_eq!(expiry.next(), Some(Timestamp(10)));
        assert_eq!(expiry.pop(Timestamp(9)), None);
        assert_eq!(expiry.pop(Timestamp(25)), Some(due(10, 2)));
        assert_eq!(expiry.pop(Timestamp(25)), Some(due(20, 3)));
        assert_eq!(expiry.pop(Timestamp(25)), None);
    }

    #[test]
    fn updates_that_keep_the_expiry_do_not_fill_the_queue() {
        let mut expiry = ExpiryQueue::default();
        for _ in 0..5_000 {
            expiry.forget_one();
            expiry.push(due(7, 1), |_| true);
        }
        assert!(expiry.queue.len() <= SLACK + 2, "{}", expiry.queue.len());
    }

    #[test]
    fn a_row_written_again_and_again_does_not_fill_the_queue() {
        let mut expiry = ExpiryQueue::default();
        for at in 0..100_000 {
            expiry.forget_one();
            expiry.push(due(at, 1), |due| due.at == Timestamp(at));
        }
        assert!(expiry.queue.len() <= SLACK + 2, "{}", expiry.queue.len());
        assert_eq!(expiry.rows, 1);
    }
}
