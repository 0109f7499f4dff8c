//! The queue of one *split*, an ordered sequence of a source's records, in a merge by event time.
//!
//! The merge repeatedly takes the least of the splits' first records. This queue tells it the key by which
//! its first record competes. That is usually the record's own key, but not for an *outlier*: an event that
//! is later than all that closely follow it, as after a wrong clock. With a time one day ahead, it would hold
//! back its whole split until all others had reached that day. So an outlier takes the key of the next event.

use std::collections::VecDeque;

use super::{Held, Tail};

/// An event is an outlier if it is later than all events in this many bytes after it.
pub(super) const LOOKAHEAD_BYTES: usize = 32 << 10;

/// The state of a split's next record.
pub(super) enum Head<K> {
    /// The record is queued, and is merged by this key. `seen_us` is its [`Held::seen_us`].
    Ready { key: Option<K>, seen_us: u64 },
    /// The record has yet to be read, or the records after it that tell whether it is an outlier.
    Unread,
    /// The split is at its end, but may get more records. `since_wait` is its [`SplitQueue::last_wait`].
    Idle { since_wait: u64 },
    /// The split has no more records, and gets none.
    Finished,
}

/// The records of one split that were read and have not left the merge yet.
#[derive(Debug)]
pub(super) struct SplitQueue<K, T> {
    records: VecDeque<Held<K, T>>,
    /// The memory that the records take.
    bytes: usize,
    /// Whether the split has, or may get, more records after the queued ones.
    pub(super) tail: Tail,
    /// The greatest key by which an event of this split has left the merge.
    frontier: Option<K>,
    /// The merge's count of *idle waits*, its brief waits for splits that are at their end, when the last
    /// event left, or when the split was opened. The merge stops waiting for a split that falls too far
    /// behind that count.
    last_wait: u64,
}

impl<K: Ord + Clone, T> SplitQueue<K, T> {
    /// An empty queue. `wait` is the merge's present count of idle waits.
    pub(super) fn new(wait: u64) -> Self {
        SplitQueue { records: VecDeque::new(), bytes: 0, tail: Tail::Behind, frontier: None, last_wait: wait }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends records. More may follow them, until the caller sets another tail.
    pub(super) fn extend(&mut self, records: impl IntoIterator<Item = Held<K, T>>) {
        for held in records {
            self.bytes += held.bytes;
            self.records.push_back(held);
        }
        self.tail = Tail::Behind;
    }

    /// Removes the first record. `wait` is the merge's present count of idle waits.
    pub(super) fn pop(&mut self, wait: u64) -> Option<Held<K, T>> {
        if let Head::Ready { key: Some(key), .. } = self.head() {
            self.frontier = Some(key).max(self.frontier.take());
            self.last_wait = wait;
        }

        let held = self.records.pop_front()?;
        self.bytes -= held.bytes;
        Some(held)
    }

    pub(super) fn head(&self) -> Head<K> {
        let Some(first) = self.records.front() else {
            return match self.tail {
                Tail::Behind | Tail::Continued => Head::Unread,
                Tail::AtEnd => Head::Idle { since_wait: self.last_wait },
                Tail::Finished => Head::Finished,
            };
        };

        // A record that is no event has no key, and needs no lookahead.
        let seen_us = first.seen_us;
        let Some(own) = &first.key else { return Head::Ready { key: None, seen_us } };
        match self.merge_key(own) {
            Some(key) => Head::Ready { key: Some(key.clone()), seen_us },
            None => Head::Unread,
        }
    }

    /// The key by which the first record, whose own key is `own`, is merged.
    ///
    /// Returns `None` until enough is read to tell whether it is an outlier. So the result does not depend on
    /// the chunks in which the records happen to arrive.
    fn merge_key<'a>(&'a self, own: &'a K) -> Option<&'a K> {
        let mut next = None;
        let mut bytes = 0;
        for later in self.records.range(1..) {
            if let Some(key) = &later.key {
                // An event that is at least as late shows that the first one is no outlier.
                if key >= own {
                    return Some(own);
                }
                // An event that is not beyond the frontier is a repeat, or late anyway, so its key is not
                // taken.
                if next.is_none() && later.key > self.frontier {
                    next = Some(key);
                }
            }

            bytes += later.bytes;
            if bytes >= LOOKAHEAD_BYTES {
                break;
            }
        }

        if bytes < LOOKAHEAD_BYTES && self.tail == Tail::Behind {
            return None;
        }
        Some(next.unwrap_or(own))
    }
}
