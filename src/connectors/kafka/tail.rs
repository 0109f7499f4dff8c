//! Decides whether a consumer has read a Kafka partition to its end.
//!
//! A source that merges partitions by event time needs to know: it must wait for a partition that is behind,
//! whose next record may be the oldest, but not indefinitely for one that has nothing more.
//!
//! There are two signs of the end, and neither is enough alone. librdkafka's EOF event says nothing of
//! records that came later. The cached high watermark is stale while a full queue stops the fetches, and the
//! consumer cannot reach it behind an open transaction or a compacted gap. So a partition is at its end at
//! once if the consumer has reached a high watermark that is known to be fresh, and otherwise only after one
//! of the signs has lasted for [`DOUBT_US`].

use embergrid_core::ingest::Tail;

/// One sign alone counts as the end after this many microseconds. A fetch would have brought any records by
/// then.
const DOUBT_US: u64 = 1_000_000;

/// The outcome of polling a partition's queue for one chunk.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Polled {
    pub(super) has_records: bool,
    /// Whether an EOF event came after the last record.
    pub(super) has_eof: bool,
    /// Whether the queue is empty now.
    pub(super) is_drained: bool,
    /// The next offset. It counts transaction markers and aborted records.
    pub(super) position: u64,
    /// None before the first fetch.
    pub(super) high_watermark: Option<u64>,
}

/// The signs of one partition's end.
#[derive(Debug, Default)]
pub(super) struct TailDetector {
    /// Whether the previous poll has emptied the queue.
    was_drained: bool,
    /// Whether an EOF event has come, and no record since.
    has_eof: bool,
    /// Whether the high watermark is fresh: a fetch has been answered since the queue could last have been
    /// full.
    is_fresh: bool,
    /// The time since which the queue has been empty with only an uncertain sign of the end.
    doubt_since_us: Option<u64>,
    /// The records below `seen_end` were known to exist at `seen_us`.
    seen_end: u64,
    seen_us: u64,
}

impl TailDetector {
    /// Takes the outcome of a poll, and returns whether the partition is behind or at its end.
    pub(super) fn observe(&mut self, polled: Polled, now_us: u64) -> Tail {
        let Polled { has_records, has_eof, is_drained, position, high_watermark } = polled;
        if position > self.seen_end {
            self.seen_end = high_watermark.unwrap_or(position);
            self.seen_us = now_us;
        }

        // Records in a queue that was empty at the previous poll prove that a fetch was answered since, and
        // so does an EOF event.
        self.has_eof = has_eof || (self.has_eof && !has_records);
        self.is_fresh = is_drained && (self.is_fresh || self.has_eof || (self.was_drained && has_records));
        self.was_drained = is_drained;
        if !is_drained {
            self.doubt_since_us = None;
            return Tail::Behind;
        }

        let has_reached_watermark = high_watermark.is_some_and(|end| end <= position);
        if has_reached_watermark && self.is_fresh {
            self.doubt_since_us = None;
            return Tail::AtEnd;
        }
        if !has_reached_watermark && !self.has_eof {
            return Tail::Behind;
        }

        let doubt_since_us = *self.doubt_since_us.get_or_insert(now_us);
        if doubt_since_us + DOUBT_US <= now_us { Tail::AtEnd } else { Tail::Behind }
    }

    /// The time since which the polled records have been known to exist.
    pub(super) fn seen_us(&self) -> u64 {
        self.seen_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty(position: u64, end: u64) -> Polled {
        Polled { is_drained: true, position, high_watermark: Some(end), ..Polled::default() }
    }

    #[test]
    fn a_backlog_is_seen_once_and_ends_with_a_fresh_fetch() {
        let mut tail = TailDetector::default();
        let records = |position, end| Polled { has_records: true, ..empty(position, end) };
        assert_eq!(tail.observe(Polled { is_drained: false, ..records(10, 20) }, 1), Tail::Behind);
        assert_eq!((tail.observe(records(20, 20), 2), tail.seen_us()), (Tail::Behind, 1));
        assert_eq!((tail.observe(records(21, 21), 3), tail.seen_us()), (Tail::AtEnd, 3));
        for now_us in [4, 9 * DOUBT_US] {
            assert_eq!(tail.observe(empty(21, 30), now_us), Tail::Behind);
        }
    }

    #[test]
    fn an_open_transaction_is_waited_for_once() {
        let mut tail = TailDetector::default();
        assert_eq!(tail.observe(Polled { has_eof: true, ..empty(5, 5) }, 0), Tail::AtEnd);
        assert_eq!(tail.observe(empty(5, 6), 0), Tail::Behind);
        assert_eq!(tail.observe(empty(5, 9), DOUBT_US), Tail::AtEnd);
    }
}
