//! Serves subscribers that are behind the log in memory from the log on disk, a page of entries at a time
//! (protocol rule 43). The *feed*, which streams one partition's changes to its subscribers, only decides
//! what to read: its caller does the I/O.
//!
//! After an outage of an application, all its subscribers resume from about the same position. If each read
//! the log for itself, a thousand of them would be slower than the writes, and never catch up. So a feed has
//! one read in flight at a time, and every subscriber that waits for an entry of that page gets it.
//!
//! Every second read is for the oldest position, so that subscribers which are further behind reach the
//! others, and share their pages from then on. The reads in between visit all positions round robin, so that
//! the others do not starve meanwhile.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_types::{Position, Seq};

use super::SubscriberId;
use crate::partition::{Entry, Log, LogRange};

/// The size of a page for a single subscriber. Entries that its flow control credits do not cover are read
/// again later.
const PAGE_BYTES: usize = 4 << 10;
/// A page is larger by the number of subscribers that wait for the disk, up to this factor.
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
    /// Returns the log that has the entries after `read`: the one in memory, or a page from disk. Returns
    /// `None` if a page has to be read first.
    ///
    /// If the disk lacks the entries too, this returns the log in memory, from which the caller learns that
    /// they are gone.
    pub(super) fn log<'a>(&'a mut self, read: Position, memory: &'a Log) -> Option<&'a Log> {
        let missing = memory.missing_after(read, PAGE_BYTES);
        match (missing, &*self) {
            // The disk is not needed, or cannot help.
            (None, _) | (_, Backlog::Gone) => *self = Backlog::Idle,
            // The current page still has unread entries.
            (_, Backlog::Page(page)) if page.last().seq > read.seq => {}
            (Some(range), _) => *self = Backlog::Wanted(range),
        }

        match self {
            Backlog::Page(page) => Some(page),
            Backlog::Idle | Backlog::Gone => Some(memory),
            Backlog::Wanted(_) => None,
        }
    }

    /// Releases the page, if there is one.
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
    /// The position after which entries are being read, while a read is in flight.
    reading: Option<Position>,
    /// Whether the last read was for the oldest position.
    was_oldest: bool,
    /// The position of the last round-robin read.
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

    /// Chooses the next read. Returns `None` if one is in flight, or no subscriber waits.
    pub(super) fn begin(&mut self) -> Option<LogRange> {
        if self.reading.is_some() {
            return None;
        }

        let range = if self.was_oldest {
            // The cursor goes backwards, and wraps around. Going forwards, it would follow the subscriber
            // that it has just served.
            let before_cursor = self.wanted.range(..(self.cursor, SubscriberId(0))).next_back();
            let (_, range) = before_cursor.or(self.wanted.last_key_value())?;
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

        // A position within the page can be checked against the entry that it names. The position before the
        // page has no entry here, so it must be exactly the one that was read for, not just have the same
        // seq.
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
