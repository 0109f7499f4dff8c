//! K-way merge of a source's splits by event time (protocol rule 99).
//!
//! Like Kafka Streams, it waits without limit for a split that is known to have unread records, and briefly
//! for one at its end. That *idle wait* runs from the time at which a record was seen to exist, not from its
//! turn, so a backlog pays it once. Like Flink, it stops waiting for a split that stays idle.

mod split;

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::mutant::Mutant;
use embergrid_types::SplitId;

use self::split::{Head, SplitQueue};

/// A split is no longer waited for after so many idle waits in a row in which only other splits had events.
const MAX_IDLE_WAITS: u64 = 100;
/// The bytes that all splits together read ahead, unless [`MIN_CHUNK_BYTES`] for each are more.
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
    /// Another split continues it. It is [wanted](Merge::wanted) once its records have passed, so that the
    /// caller can turn to that one.
    Continued,
}

/// A record in a [`Merge`].
#[derive(Debug)]
pub struct Held<K, T> {
    /// The record's sort key; none if it is no event. It then directly follows the record before it in its
    /// split.
    pub key: Option<K>,
    /// The monotonic time at which it was seen to exist, in microseconds.
    pub seen_us: u64,
    /// The memory that it takes.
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
    horizon: Option<K>,
    /// The number of idle waits with events so far, not counting overlapping ones: a clock that stops while
    /// all splits are idle.
    waits: u64,
    /// The end of the last of them.
    wait_end_us: u64,
}

/// Indexes of the splits by their [`Head`].
#[derive(Debug)]
struct Heads<K> {
    by_key: BTreeSet<(Option<K>, SplitId)>,
    by_seen_us: BTreeSet<(u64, SplitId)>,
    unread: BTreeSet<SplitId>,
    idle: BTreeSet<(u64, SplitId)>,
}

impl<K: Ord> Heads<K> {
    fn insert(&mut self, id: SplitId, head: Head<K>) {
        match head {
            Head::Ready { key, seen_us } => {
                self.by_key.insert((key, id));
                self.by_seen_us.insert((seen_us, id));
            }
            Head::Unread => _ = self.unread.insert(id),
            Head::Idle { since_wait } => _ = self.idle.insert((since_wait, id)),
            Head::Finished => {}
        }
    }

    fn remove(&mut self, id: SplitId, head: Head<K>) {
        match head {
            Head::Ready { key, seen_us } => {
                self.by_key.remove(&(key, id));
                self.by_seen_us.remove(&(seen_us, id));
            }
            Head::Unread => _ = self.unread.remove(&id),
            Head::Idle { since_wait } => _ = self.idle.remove(&(since_wait, id)),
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

    /// Holds back the events after a key: the first one of the splits that cannot be opened yet.
    pub fn set_horizon(&mut self, horizon: Option<K>) {
        self.horizon = horizon;
    }

    /// Whether all events up to the horizon have passed, and a later one waits.
    pub fn is_at_horizon(&self) -> bool {
        self.horizon.is_some()
            && self.heads.unread.is_empty()
            && self.heads.by_key.first().is_some_and(|(key, _)| *key > self.horizon)
    }

    /// The next record, unless it has to wait. `as_of_us` is the time at which the splits were last found
    /// [`Tail::AtEnd`].
    pub fn pop(&mut self, as_of_us: u64) -> Option<(SplitId, T)> {
        let (is_event, id) = self.heads.by_key.first().map(|(key, id)| (key.is_some(), *id))?;
        if is_event && self.deadline_us()? > as_of_us {
            return None;
        }
        let waits = self.waits;
        let held = self.change(id, |split| split.pop(waits))??;
        if is_event && held.seen_us >= self.wait_end_us {
            (self.waits, self.wait_end_us) = (waits + 1, held.seen_us + self.idle_wait_us);
        }
        Some((id, held.record))
    }

    /// The time from which the next event may pass; none if there is none, or it waits for a
    /// [wanted](Self::wanted) split or for the horizon.
    ///
    /// The head that has waited longest decides. Otherwise a steady flow of older events would starve it.
    pub fn deadline_us(&self) -> Option<u64> {
        if self.is_at_horizon() || (!self.heads.unread.is_empty() && !Mutant::OvertakesUnreadSplit.is_on()) {
            return None;
        }
        let (seen_us, _) = self.heads.by_seen_us.first()?;
        let must_wait = self.idle_wait_us > 0
            && self.heads.idle.last().is_some_and(|(since_wait, _)| self.waits - since_wait < MAX_IDLE_WAITS);
        Some(if must_wait { seen_us + self.idle_wait_us } else { 0 })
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

    /// Changes a split, and keeps the indexes up to date.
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
