//! PURE: the rows of a load that wait to be sent.
//!
//! Whole rows pass straight through. Updates may not: a stored key can include an *affinity*, which selects
//! its partition, and an update may name only the rest of the key. Such updates are *held* until the input
//! ends or they take too much memory. One scan of the map's keys then finds their rows, and they are
//! *released* in their order.
//!
//! If the affinity is not a column of the map, a key without one may be complete. Its update is tried first,
//! and held only if the row is absent.

use std::{
    collections::{HashSet, VecDeque},
    mem,
};

use embergrid_base::row::{Found, KeySearch};
use embergrid_types::Key;

use crate::wire::v1::op::Verb;

/// The maximum number of updates in a part.
const PART_UPDATES: usize = 2_048;
/// The approximate memory limit, in bytes, for updates that wait for a scan.
const MAX_HELD_BYTES: usize = 1 << 30;
/// The memory overhead of an update: its entry, allocations, index slots and result.
const ENTRY_BYTES: usize = 384;

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) position: u64,
    pub(super) key: Key,
    pub(super) verb: Verb,
    /// The number of earlier writes to the row. It is the same in all attempts, and 0 without an idempotency
    /// key.
    pub(super) occurrence: u32,
}

/// The next task of the loader, which does the I/O.
pub(super) enum Step {
    /// Send these rows, and offer each that has no error to [`Queue::settle`].
    Send(Vec<Entry>),
    /// Offer the map's keys to this search, and store it in [`Queue::lookup`].
    Scan(KeySearch),
    /// Send the updates whose rows were found. Their answers are final.
    Release(Vec<(Entry, Found)>),
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) pushed: VecDeque<Entry>,
    pub(super) is_closed: bool,
    /// The result of the scan, until all held updates are released.
    pub(super) lookup: Option<KeySearch>,
    held: VecDeque<Entry>,
    held_bytes: usize,
    /// The keys that are held because they were absent. Their rows may be created meanwhile, so their later
    /// updates are held too.
    absent: HashSet<Key>,
    /// Whether some updates are held without having been tried. Later ones might be for the same rows, and
    /// must not overtake them.
    holds_all: bool,
}

impl Queue {
    /// The next task; none if the queue needs more rows, or is done.
    pub(super) fn next(&mut self, has_affinity_column: bool) -> Option<Step> {
        loop {
            let is_due = self.held_bytes >= MAX_HELD_BYTES || (self.is_closed && self.pushed.is_empty());
            if is_due && !self.held.is_empty() {
                return self.release();
            }

            if let Verb::Put(_) = self.pushed.front()?.verb {
                return Some(Step::Send(mem::take(&mut self.pushed).into()));
            }

            let part = Vec::from_iter(take_part(&mut self.pushed));
            // A key with an affinity must not overtake one without, which may mean its row.
            let without = part.iter().filter(|update| update.key.affinity().is_none()).count();
            let may_overtake = without < part.len() && (without > 0 || !self.held.is_empty());
            self.holds_all |= may_overtake || (has_affinity_column && without > 0);
            if !self.holds_all {
                return Some(Step::Send(part));
            }
            for update in part {
                self.hold(update);
            }
        }
    }

    /// Takes a row that was sent. Returns it if its answer is final. Otherwise holds it, as an update that
    /// must be applied after the scan.
    pub(super) fn settle(&mut self, entry: Entry, is_applied: bool) -> Option<Entry> {
        if !is_applied && entry.key.affinity().is_none() {
            self.absent.insert(entry.key.clone());
        } else if !self.absent.contains(&entry.key) {
            return Some(entry);
        }
        self.hold(entry);
        None
    }

    fn hold(&mut self, update: Entry) {
        self.held_bytes += ENTRY_BYTES + 4 * update.key.packed().len() + update.verb.encoded_len();
        self.held.push_back(update);
    }

    /// Asks for the scan or, once it is done, releases the next part of the held updates.
    fn release(&mut self) -> Option<Step> {
        let Some(lookup) = &self.lookup else {
            // Holding begins at a key without an affinity, so there is one to look up.
            return KeySearch::new(self.held.iter().map(|update| &update.key)).map(Step::Scan);
        };

        let part = Vec::from_iter(take_part(&mut self.held).map(|update| {
            let found = lookup.find(&update.key);
            (update, found)
        }));
        if self.held.is_empty() {
            self.lookup = None;
            self.held_bytes = 0;
            self.holds_all = false;
            self.absent.clear();
        }
        Some(Step::Release(part))
    }
}

fn take_part(queue: &mut VecDeque<Entry>) -> impl Iterator<Item = Entry> {
    queue.drain(..queue.len().min(PART_UPDATES))
}
