//! The queue of one split in a merge, and the detection of outliers.

use std::collections::VecDeque;

use super::{Held, Tail};

/// An event is an *outlier* if it is later than all events in so many bytes after it.
pub(super) const LOOKAHEAD_BYTES: usize = 32 << 10;

/// The state of a split's next record.
pub(super) enum Head<K> {
    /// The record is queued, and is merged by this key.
    Ready { key: Option<K>, seen_us: u64 },
    /// The record, or its lookahead, has yet to be read.
    Unread,
    /// There has been no event since this idle wait of the merge.
    Idle { since_wait: u64 },
    /// There will be none.
    Finished,
}

#[derive(Debug)]
pub(super) struct SplitQueue<K, T> {
    records: VecDeque<Held<K, T>>,
    bytes: usize,
    pub(super) tail: Tail,
    /// The greatest key by which an event has passed.
    frontier: Option<K>,
    /// The idle wait of the merge in which the last event passed.
    last_wait: u64,
}

impl<K: Ord + Clone, T> SplitQueue<K, T> {
    pub(super) fn new(wait: u64) -> Self {
        SplitQueue { records: VecDeque::new(), bytes: 0, tail: Tail::Behind, frontier: None, last_wait: wait }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn extend(&mut self, records: impl IntoIterator<Item = Held<K, T>>) {
        self.records.extend(records.into_iter().inspect(|held| self.bytes += held.bytes));
        self.tail = Tail::Behind;
    }

    pub(super) fn pop(&mut self, wait: u64) -> Option<Held<K, T>> {
        if let Head::Ready { key: key @ Some(_), .. } = self.head() {
            (self.frontier, self.last_wait) = (key.max(self.frontier.take()), wait);
        }
        self.records.pop_front().inspect(|held| self.bytes -= held.bytes)
    }

    pub(super) fn head(&self) -> Head<K> {
        match (self.records.front(), self.tail) {
            (Some(&Held { key: None, seen_us, .. }), _) => Head::Ready { key: None, seen_us },
            (Some(&Held { key: Some(ref own), seen_us, .. }), _) => self
                .merge_key(own)
                .map_or(Head::Unread, |key| Head::Ready { key: Some(key.clone()), seen_us }),
            (None, Tail::Behind | Tail::Continued) => Head::Unread,
            (None, Tail::AtEnd) => Head::Idle { since_wait: self.last_wait },
            (None, Tail::Finished) => Head::Finished,
        }
    }

    /// The key by which the first record is merged; none until enough is read to tell, so that it does not
    /// depend on the chunks.
    ///
    /// An outlier would hold back its split until all others had reached its time, so it takes the key of the
    /// next event. Events behind the frontier do not count for that: they are repeats, or late anyway.
    fn merge_key<'a>(&'a self, own: &'a K) -> Option<&'a K> {
        let mut next = None;
        let mut bytes = 0;
        for later in self.records.range(1..) {
            match &later.key {
                Some(key) if key >= own => return Some(own),
                key if next.is_none() && *key > self.frontier => next = key.as_ref(),
                _ => {}
            }
            bytes += later.bytes;
            if bytes >= LOOKAHEAD_BYTES {
                break;
            }
        }
        (bytes >= LOOKAHEAD_BYTES || self.tail != Tail::Behind).then(|| next.unwrap_or(own))
    }
}
