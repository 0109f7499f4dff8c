//! The primary's index of uncommitted entries: the replies that wait for each, and the value that each key
//! will have.
//!
//! The entries themselves are in the [`Tail`], the uncommitted end of the log. Every write asks whether one
//! of them changes its key. The tail is usually short, and a linear search of it is then cheaper than
//! maintaining a hash index. So an entry is indexed only if it is appended behind [`MAX_UNINDEXED`] others,
//! or has more changes than that. [`UncommittedEntries::find`] combines both ways.

use std::collections::VecDeque;

use embergrid_api::report::slow_writes::WriteStage;
use embergrid_types::{MapId, Seq};
use smallvec::SmallVec;

use super::{admission::Cost, key_hash::MapKeyHash};
use crate::{
    partition::{
        int_map::IntMap,
        messages::{effect::Effect, reply::HeldReply},
        replica::{
            entry::Entry,
            tail::{Tail, prefetch_front, push_back},
        },
    },
    store::{KeyHash, Record},
};

/// The number of entries at the front of the tail that are searched linearly, and the most changes that such
/// an entry may have. Most tails are that short.
const MAX_UNINDEXED: usize = 4;

/// The actions that are due when one entry commits.
#[derive(Debug, Default)]
pub(crate) struct OnCommit {
    /// The replies to the entry's own request and its retries.
    pub(crate) replies: SmallVec<HeldReply, 1>,
    /// The replies to other requests, whose answers may rest on the entry. They do not wait for the delivery
    /// of its events.
    pub(crate) others: Vec<HeldReply>,
    /// The operation's share of the admission limits, which is given back.
    pub(crate) cost: Option<Cost>,
    /// The longest wait of the replies for the delivery of the entry's events, in microseconds.
    pub(crate) delivery_wait_us: u64,
}

/// The primary's own data about the entries of a [`Tail`]. The caller pushes and pops both together.
#[derive(Debug, Default)]
pub(crate) struct UncommittedEntries {
    /// One item for each entry of the tail, in the same order.
    entries: VecDeque<OnCommit>,
    /// The seqs of the indexed entries that change a key, in ascending order.
    by_key: IntMap<MapKeyHash, SmallVec<Seq, 2>>,
    /// The number of entries at the front that [`note_logged`](Self::note_logged) has seen.
    logged: usize,
}

impl UncommittedEntries {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn prefetch(&self) {
        prefetch_front(&self.entries);
    }

    /// Records an entry that is added to the back of the tail. `hash` is the store's hash function for keys.
    pub(crate) fn push(&mut self, entry: &Entry, on_commit: OnCommit, hash: impl Fn(&[u8]) -> KeyHash) {
        if self.entries.len() >= MAX_UNINDEXED || entry.changes.len() > MAX_UNINDEXED {
            for key in changed_keys(entry, hash) {
                self.by_key.entry(key).or_default().push(entry.position.seq);
            }
        }
        push_back(&mut self.entries, on_commit);
    }

    /// Forgets an entry that was taken from the front of the tail, and returns the actions for its commit.
    pub(crate) fn pop(&mut self, entry: &Entry, hash: impl Fn(&[u8]) -> KeyHash) -> OnCommit {
        if !self.by_key.is_empty() {
            self.unindex(entry, hash);
        }
        self.logged = self.logged.saturating_sub(1);
        self.entries.pop_front().unwrap_or_default()
    }

    /// Records in the timelines of the first `count` entries that this node's disk has them, so that they now
    /// wait only for the backups.
    pub(crate) fn note_logged(&mut self, count: usize, now_us: u64) {
        while self.logged < count
            && let Some(on_commit) = self.entries.get_mut(self.logged)
        {
            for reply in &mut on_commit.replies {
                reply.enter(WriteStage::Replication, now_us);
            }
            self.logged += 1;
        }
    }

    fn unindex(&mut self, entry: &Entry, hash: impl Fn(&[u8]) -> KeyHash) {
        for key in changed_keys(entry, hash) {
            if let Some(seqs) = self.by_key.get_mut(&key) {
                seqs.retain(|seq| *seq != entry.position.seq);
                if seqs.is_empty() {
                    self.by_key.remove(&key);
                }
            }
        }
    }

    /// The row that the key will have when all entries are committed.
    ///
    /// Returns `None` if no uncommitted entry changes the key, and `Some(None)` if the last one removes its
    /// row.
    pub(crate) fn find<'t>(
        &self,
        tail: &'t Tail,
        key_hash: MapKeyHash,
        map: MapId,
        key: &[u8],
    ) -> Option<Option<&'t Record>> {
        // The last change of the key in one entry: the entry's seq, and the row that it leaves.
        let last_change_in = |entry: &'t Entry| {
            for change in entry.changes.iter().rev() {
                if let Some((changed_map, old, new)) = change.row()
                    && changed_map == map
                    && new.or(old).is_some_and(|row| row.key() == key)
                {
                    return Some((entry.position.seq, new));
                }
            }
            None
        };

        // Hashes may collide, so the newest indexed entry need not change this very key.
        let indexed = match self.by_key.get(&key_hash) {
            Some(seqs) => seqs.iter().rev().find_map(|seq| last_change_in(tail.at(*seq)?)),
            None => None,
        };

        // Entries only move towards the front, so all that were not indexed are among these.
        let front = tail.iter().take(MAX_UNINDEXED).filter(|entry| entry.changes.len() <= MAX_UNINDEXED);
        let (_, row) = front.filter_map(last_change_in).chain(indexed).max_by_key(|(seq, _)| *seq)?;
        Some(row)
    }

    /// Adds a reply, such as that to a retry, to those of the `index`-th entry of the tail. Returns whether
    /// there is such an entry.
    pub(crate) fn add_retry(&mut self, index: usize, reply: HeldReply) -> bool {
        let Some(on_commit) = self.entries.get_mut(index) else { return false };
        on_commit.replies.push(reply);
        true
    }

    /// Sends a reply as soon as all present entries are committed, which may be now.
    pub(crate) fn reply_after_all(&mut self, reply: HeldReply, effects: &mut Vec<Effect>) {
        match self.entries.back_mut() {
            Some(last) => last.others.push(reply),
            None => reply.send(effects),
        }
    }

    /// Takes all replies that still wait, when the primary steps down.
    pub(crate) fn into_replies(self) -> impl Iterator<Item = HeldReply> {
        self.entries.into_iter().flat_map(|on_commit| on_commit.replies.into_iter().chain(on_commit.others))
    }
}

/// The hashes of the keys whose rows an entry changes.
fn changed_keys(entry: &Entry, hash: impl Fn(&[u8]) -> KeyHash) -> SmallVec<MapKeyHash, 1> {
    let rows = entry.changes.iter().filter_map(|change| change.row());
    rows.filter_map(|(map, old, new)| Some(MapKeyHash::of(map, hash(new.or(old)?.key())))).collect()
}
