//! Reads the entries that the log in memory no longer has from disk, a page at a time (protocol rule 43).
//!
//! After an outage of an application, all its subscribers resume from about the same position. If each read
//! the log for itself, a thousand of them would be slower than the writes, and never catch up. So a feed has
//! one read at a time, and every subscriber that waits for an entry of that page gets it. Every second read
//! is for the oldest position, so that subscribers which are further behind reach the others, and share their
//! pages from then on. The reads in between go round all positions, so that nobody has to wait for that.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_types::{Position, Seq};

use super::SubscriberId;
use crate::partition::{Entry, Log, LogRange};

/// The least bytes of entries that are read for one subscriber. Those that it has no credits for are read
/// again.
const PAGE_BYTES: usize = 4 << 10;
/// A page grows with the subscribers that wait, up to so many of them.
const MAX_PAGE_FACTOR: usize = 16;

/// One subscriber's access to the entries on disk.
#[derive(Clone, Debug, Default)]
pub(super) enum Backlog {
    /// The subscriber needs no entry from disk.
    #[default]
    Idle,
    /// The subscriber waits for these entries.
    Wanted(LogRange),
    /// A page with the entries that the subscriber reads next.
    Page(Arc<Log>),
    /// The disk does not have the entries.
    Gone,
}

impl Backlog {
    /// The log in which to read on after `read`; none while a page is awaited. If the disk lacks the entries
    /// too, it is the log in memory, which says that they are gone.
    pub(super) fn log<'a>(&'a mut self, read: Position, memory: &'a Log) -> Option<&'a Log> {
        match (memory.missing_after(read, PAGE_BYTES), &*self) {
            (None, _) | (_, Backlog::Gone) => *self = Backlog::Idle,
            (_, Backlog::Page(page)) if page.last().seq > read.seq => {}
            (Some(range), _) => *self = Backlog::Wanted(range),
        }
        match self {
            Backlog::Page(page) => Some(page),
            Backlog::Idle | Backlog::Gone => Some(memory),
            Backlog::Wanted(_) => None,
        }
    }

    /// Lets go of the page, if there is one.
    pub(super) fn drop_page(&mut self) {
        if matches!(self, Backlog::Page(_)) {
            *self = Backlog::Idle;
        }
    }
}

/// The reads from disk of one feed.
#[derive(Debug, Default)]
pub(super) struct DiskReads {
    /// The entries that subscribers wait for, oldest first.
    wanted: BTreeMap<(Seq, SubscriberId), LogRange>,
    /// The position after which entries are being read.
    reading: Option<Position>,
    /// Whether the last read was for the oldest position.
    was_oldest: bool,
    /// The position of the last of the other reads.
    cursor: Seq,
}

impl DiskReads {
    /// Queues a subscriber for entries. Repeating this changes nothing.
    pub(super) fn request(&mut self, id: SubscriberId, range: LogRange) {
        self.wanted.insert((range.after.seq, id), range);
    }

    pub(super) fn cancel(&mut self, id: SubscriberId, range: LogRange) {
        self.wanted.remove(&(range.after.seq, id));
    }

    /// The read that is to begin now, if there is one.
    pub(super) fn begin(&mut self) -> Option<LogRange> {
        if self.reading.is_some() {
            return None;
        }

        let range = if self.was_oldest {
            // The cursor goes backwards. Going forwards, it would follow the subscriber that it has just
            // served.
            let before = self.wanted.range(..(self.cursor, SubscriberId(0))).next_back();
            let (_, range) = before.or(self.wanted.last_key_value())?;
            self.cursor = range.after.seq;
            *range
        } else {
            *self.wanted.values().next()?
        };
        self.was_oldest = !self.was_oldest;
        self.reading = Some(range.after);

        let max_bytes = range.max_bytes * self.wanted.len().min(MAX_PAGE_FACTOR);
        Some(LogRange { max_bytes, ..range })
    }

    /// Takes the result of a read. Returns the subscribers whose wait it ends, each with its new backlog.
    pub(super) fn finish(&mut self, after: Position, entries: &[Arc<Entry>]) -> Vec<(SubscriberId, Backlog)> {
        // The read may be that of an earlier feed of the partition.
        if self.reading != Some(after) {
            return Vec::new();
        }
        self.reading = None;

        let (backlog, last) = match Log::page(after, entries) {
            Some(page) => {
                let last = page.last().seq;
                (Backlog::Page(Arc::new(page)), last)
            }
            None => (Backlog::Gone, after.seq),
        };

        // Nothing confirms the position before the page, so it only serves those who have asked for exactly
        // that one.
        let is_answered = |range: &LogRange| {
            range.after == after || (after.seq < range.after.seq && range.after.seq < last)
        };
        let candidates = (after.seq, SubscriberId(0))..=(last, SubscriberId(u64::MAX));
        let answered = self.wanted.extract_if(candidates, |_, range| is_answered(range));
        answered.map(|((_, id), _)| (id, backlog.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscribers_that_are_far_behind_do_not_starve_the_others() {
        let range = |seq| {
            let after = Position { seq: Seq(seq), ..Position::default() };
            LogRange { after, upto: Seq(9_000), max_bytes: PAGE_BYTES, may_skip: false }
        };
        let mut reads = DiskReads::default();
        for id in 1..=4 {
            reads.request(SubscriberId(id), range(1_000 * id));
        }

        // Each subscriber asks for its next page as soon as it has got one.
        let mut served = Vec::new();
        for _ in 0..6 {
            let after = reads.begin().unwrap().after;
            for (id, _) in reads.finish(after, &[]) {
                reads.request(id, range(after.seq.0 + 10));
                served.push(id.0);
            }
        }
        assert_eq!(served, [1, 4, 1, 3, 1, 2]);
    }
}
