//! The tail: the entries at the end of a replica's log that are not known to be committed.
//!
//! Entries are pushed at the back as they are appended, and popped from the front as they commit. After a
//! failover, the new primary may have other entries at the same seqs, and the tail is truncated.
//!
//! Entries that a backup receives over a link, the shared stream between two workers, stay packed until they
//! are applied. They form a second queue, behind the unpacked ones.

use std::collections::VecDeque;

use embergrid_base::prefetch::prefetch_range;
use embergrid_types::{Position, Seq};

use super::{entry::Entry, packed::PackedEntry};

/// The uncommitted entries, with consecutive seqs. Every replica has them; only the primary knows which
/// replies wait for them.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    entries: VecDeque<Entry>,
    /// At a backup, the later entries that a link has brought. Only [`Tail::is_empty`] and [`Tail::end`]
    /// count them; the other accessors see `entries` alone.
    pub(crate) packed: VecDeque<PackedEntry>,
}

impl Tail {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.packed.is_empty()
    }

    pub(crate) fn prefetch(&self) {
        prefetch_front(&self.entries);
        prefetch_front(&self.packed);
    }

    /// The position of the last entry, packed or not.
    pub(crate) fn end(&self) -> Option<Position> {
        match self.packed.back() {
            Some(packed) => Some(packed.position()),
            None => self.last().map(|entry| entry.position),
        }
    }

    /// The last unpacked entry.
    pub(crate) fn last(&self) -> Option<&Entry> {
        self.entries.back()
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.entries.iter()
    }

    /// Adds an entry, which follows the last one.
    pub(crate) fn push(&mut self, entry: Entry) {
        push_back(&mut self.entries, entry);
    }

    /// Takes the oldest entry if its seq is at most `commit_point`.
    #[inline]
    pub(crate) fn pop(&mut self, commit_point: Seq) -> Option<Entry> {
        self.entries.pop_front_if(|entry| entry.position.seq <= commit_point)
    }

    /// Drops the entry at `seq` and all after it.
    pub(crate) fn truncate(&mut self, seq: Seq) {
        while self.entries.back().is_some_and(|entry| entry.position.seq >= seq) {
            self.entries.pop_back();
        }
    }

    /// The entry at `seq`, if it is here and unpacked.
    pub(crate) fn at(&self, seq: Seq) -> Option<&Entry> {
        let first = self.entries.front()?.position.seq;
        let index = seq.0.checked_sub(first.0)?;
        self.entries.get(usize::try_from(index).ok()?)
    }

    pub(crate) fn position_at(&self, seq: Seq) -> Option<Position> {
        self.at(seq).map(|entry| entry.position)
    }

    /// The entries after `seq`.
    pub(crate) fn after(&self, seq: Seq) -> impl Iterator<Item = &Entry> {
        let first = self.entries.front().map_or(0, |entry| entry.position.seq.0);
        let skipped = usize::try_from(seq.0.saturating_add(1).saturating_sub(first)).unwrap_or(usize::MAX);
        self.entries.range(skipped.min(self.entries.len())..)
    }
}

/// Appends to a queue that is empty most of the time.
///
/// A ring buffer would move on through all of its slots, each of them a cache miss. Clearing an empty queue
/// takes it back to its first slot, which is the most likely to be in the cache.
#[inline]
pub(crate) fn push_back<T>(queue: &mut VecDeque<T>, item: T) {
    if queue.is_empty() {
        queue.clear();
    }
    queue.push_back(item);
}

/// Prefetches the first item of a queue or, if it is empty, the slot that [`push_back`] will fill.
#[inline]
pub(crate) fn prefetch_front<T>(queue: &VecDeque<T>) {
    if queue.capacity() > 0 {
        prefetch_range(queue.as_slices().0.as_ptr().cast(), size_of::<T>());
    }
}
