//! K-way merge of a source's splits by event time (protocol rule 99).
//!
//! A *source* reads an external system into a map. A *split* is one ordered sequence of its records, such as
//! a Kafka partition or a file. Rolling features, the aggregates over earlier events, depend on the order of
//! events, so reading one split ahead of the others would give wrong values. The caller pushes the records of
//! each split into a [`Merge`], and pops them in the order of their keys. The order within each split is
//! always kept.
//!
//! An event may *pass*, that is leave the merge, only when no other split can have an earlier one:
//!
//! - Like Kafka Streams, the merge waits without limit for a split that is known to have unread records, and
//!   briefly for one at its end.
//! - That brief *idle wait* runs from the time at which a record was seen to exist, not from when it came to
//!   the front. So a backlog pays it once, and not for every record.
//! - Like Flink, the merge stops waiting for a split that stays idle.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

mod split;

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::mutant::Mutant;
use embergrid_types::SplitId;

use self::split::{Head, SplitQueue};

/// A split is no longer waited for after this many idle waits in a row in which only other splits had events.
const MAX_IDLE_WAITS: u64 = 100;
/// The bytes that all splits together read ahead. Each split reads a *chunk* at a time: an equal share of
/// these bytes, within the two bounds below.
const BUFFER_BYTES: usize = 2 << 20;
const MIN_CHUNK_BYTES: usize = 8 << 10;
const MAX_CHUNK_BYTES: usize = 256 << 10;

/// The state of a split beyond the records that were pushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tail {
    /// The split has unread records, or its end is unknown.
    Behind,
    /// The split has no unread records, but may get some.
    AtEnd,
    /// The split gets no further records.
    Finished,
    /// The split has ended, and another one continues it, as after the rotation of a log file. It is
    /// [wanted](Merge::wanted) once its records have passed, so that the caller can go on to that one before
    /// any further event passes.
    Continued,
}

/// A record in a [`Merge`].
#[derive(Debug)]
pub struct Held<K, T> {
    /// The record's sort key, or `None` if it is no event. Such a record directly follows the one before it
    /// in its split.
    pub key: Option<K>,
    /// The monotonic time at which it was seen to exist, in microseconds.
    pub seen_us: u64,
    /// The memory that it takes, in bytes.
    pub bytes: usize,
    /// The record.
    pub record: T,
}

/// Merges records of type `T` by sort keys of type `K`, and keeps the order of each split.
///
/// The merge's memory is bounded if the caller pushes a [chunk](Self::chunk_bytes) at a time, to splits that
/// [have capacity](Self::has_capacity).
#[derive(Debug)]
pub struct Merge<K, T> {
    idle_wait_us: u64,
    splits: BTreeMap<SplitId, SplitQueue<K, T>>,
    heads: Heads<K>,
    /// Events with a greater key are held back: see [`Merge::set_horizon`].
    horizon: Option<K>,
    /// The number of idle waits with events so far, not counting overlapping ones. It is the clock by which a
    /// split counts as idle. Unlike real time it stops while all splits are idle, so a pause of the whole
    /// source makes none of them idle.
    waits: u64,
    /// The end of the last of those waits.
    wait_end_us: u64,
}

/// Indexes of the splits by their [`Head`], so that no step of the merge has to visit all splits.
#[derive(Debug)]
struct Heads<K> {
    /// The ready splits by the key of their first record. `None` sorts first, so a record that is no event
    /// passes before any event.
    by_key: BTreeSet<(Option<K>, SplitId)>,
    /// The same splits by the time at which that record was seen.
    by_seen_us: BTreeSet<(u64, SplitId)>,
    /// The splits that have to be read further.
    unread: BTreeSet<SplitId>,
    /// The splits that are at their end, by the idle wait in which their last event passed.
    idle: BTreeSet<(u64, SplitId)>,
}

impl<K: Ord> Heads<K> {
    fn insert(&mut self, id: SplitId, head: Head<K>) {
        match head {
            Head::Ready { key, seen_us } => {
                self.by_key.insert((key, id));
                self.by_seen_us.insert((seen_us, id));
            }
            Head::Unread => {
                self.unread.insert(id);
            }
            Head::Idle { since_wait } => {
                self.idle.insert((since_wait, id));
            }
            Head::Finished => {}
        }
    }

    fn remove(&mut self, id: SplitId, head: Head<K>) {
        match head {
            Head::Ready { key, seen_us } => {
                self.by_key.remove(&(key, id));
                self.by_seen_us.remove(&(seen_us, id));
            }
            Head::Unread => {
                self.unread.remove(&id);
            }
            Head::Idle { since_wait } => {
                self.idle.remove(&(since_wait, id));
            }
            Head::Finished => {}
        }
    }
}

impl<K: Ord + Clone, T> Merge<K, T> {
    /// A merge without splits, with the idle wait in microseconds.
    pub fn new(idle_wait_us: u64) -> Self {
        let heads = Heads {
            by_key: BTreeSet::new(),
            by_seen_us: BTreeSet::new(),
            unread: BTreeSet::new(),
            idle: BTreeSet::new(),
        };
        Merge { idle_wait_us, splits: BTreeMap::new(), heads, horizon: None, waits: 0, wait_end_us: 0 }
    }

    /// Adds a split, which is [`Tail::Behind`].
    pub fn open(&mut self, id: SplitId) {
        self.close(id);
        self.splits.insert(id, SplitQueue::new(self.waits));
        self.heads.insert(id, Head::Unread);
    }

    /// Removes a split, and drops its records.
    pub fn close(&mut self, id: SplitId) {
        if let Some(split) = self.splits.remove(&id) {
            self.heads.remove(id, split.head());
        }
    }

    /// Takes the next records of a split, which is then [`Tail::Behind`].
    pub fn push(&mut self, id: SplitId, records: impl IntoIterator<Item = Held<K, T>>) {
        self.change(id, |split| split.extend(records));
    }

    /// Notes the state of a split after the records that were pushed.
    pub fn set_tail(&mut self, id: SplitId, tail: Tail) {
        if self.splits.get(&id).is_some_and(|split| split.tail != tail) {
            self.change(id, |split| split.tail = tail);
        }
    }

    /// Holds back the events after a key. The caller passes the first key of the splits that it cannot open
    /// yet, so that no event overtakes theirs.
    pub fn set_horizon(&mut self, horizon: Option<K>) {
        self.horizon = horizon;
    }

    /// Whether all events up to the horizon have passed, and a later one waits.
    pub fn is_at_horizon(&self) -> bool {
        if self.horizon.is_none() || !self.heads.unread.is_empty() {
            return false;
        }
        self.heads.by_key.first().is_some_and(|(least_key, _)| *least_key > self.horizon)
    }

    /// Removes the next record and returns it with its split, unless it has to wait.
    ///
    /// `as_of_us` is the time at which the splits were last found [`Tail::AtEnd`]. The present time would not
    /// do: a split may have got an earlier event since it was last checked.
    pub fn pop(&mut self, as_of_us: u64) -> Option<(SplitId, T)> {
        let (key, id) = self.heads.by_key.first()?;
        let is_event = key.is_some();
        let id = *id;

        // Only events wait.
        if is_event && self.deadline_us()? > as_of_us {
            return None;
        }

        let waits = self.waits;
        let held = self.change(id, |split| split.pop(waits)).flatten()?;

        // An event that was seen after the last counted wait had ended begins the next one.
        if is_event && held.seen_us >= self.wait_end_us {
            self.waits += 1;
            self.wait_end_us = held.seen_us + self.idle_wait_us;
        }
        Some((id, held.record))
    }

    /// The time from which the next event may pass. Returns `None` if there is no event, or if it waits for a
    /// [wanted](Self::wanted) split or for the horizon.
    pub fn deadline_us(&self) -> Option<u64> {
        if self.is_at_horizon() {
            return None;
        }
        if !self.heads.unread.is_empty() && !Mutant::OvertakesUnreadSplit.is_on() {
            return None;
        }

        // The wait runs for the head that was seen first, not for the one with the least key. Otherwise a
        // steady flow of events with older times would starve it.
        let (first_seen_us, _) = self.heads.by_seen_us.first()?;

        // The merge waits if any split at its end has had an event recently. It is enough to check the most
        // recent one.
        let must_wait = self.idle_wait_us > 0
            && self.heads.idle.last().is_some_and(|(since_wait, _)| self.waits - since_wait < MAX_IDLE_WAITS);
        Some(if must_wait { first_seen_us + self.idle_wait_us } else { 0 })
    }

    /// The splits that must be read before another event can pass.
    pub fn wanted(&self) -> impl Iterator<Item = SplitId> {
        self.heads.unread.iter().copied()
    }

    /// Whether a split may take another chunk. A wanted one always may, so the merge cannot deadlock.
    pub fn has_capacity(&self, id: SplitId) -> bool {
        self.heads.unread.contains(&id) || self.held_bytes(id) < self.chunk_bytes()
    }

    /// The bytes to read from a split at a time.
    pub fn chunk_bytes(&self) -> usize {
        (BUFFER_BYTES / self.splits.len().max(1)).clamp(MIN_CHUNK_BYTES, MAX_CHUNK_BYTES)
    }

    /// The bytes of the records of a split that have not passed yet.
    pub fn held_bytes(&self, id: SplitId) -> usize {
        self.splits.get(&id).map_or(0, SplitQueue::bytes)
    }

    /// Applies `change` to a split, and keeps the indexes up to date. Returns `None` if the split is not
    /// open.
    fn change<R>(&mut self, id: SplitId, change: impl FnOnce(&mut SplitQueue<K, T>) -> R) -> Option<R> {
        let split = self.splits.get_mut(&id)?;
        self.heads.remove(id, split.head());
        let result = change(split);
        self.heads.insert(id, split.head());
        Some(result)
    }
}

#[cfg(test)]
mod tests;
