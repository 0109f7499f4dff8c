//! The primary's index of uncommitted entries: the replies that wait for each, and the value that each key
//! will have.

use std::collections::VecDeque;

use embergrid_types::{MapId, Seq};
use smallvec::SmallVec;

use super::{admission::Cost, key_hash::MapKeyHash};
use crate::{
    partition::{
        int_map::IntMap,
        messages::{effect::Effect, reply::PendingReply},
        replica::{
            entry::Entry,
            tail::{Tail, prefetch_front, push_back},
        },
    },
    store::{KeyHash, Record},
};

/// So many entries at the front of the tail are searched one by one, if they have no more changes than this.
/// Most tails are that short.
const MAX_UNINDEXED: usize = 4;

/// The actions that are due when one entry commits.
#[derive(Debug, Default)]
pub(crate) struct OnCommit {
    /// The replies to the entry's own request and its retries.
    pub(crate) replies: SmallVec<[PendingReply; 1]>,
    /// The replies to other requests, whose answers may rest on the entry. They do not wait for the delivery
    /// of its events.
    pub(crate) others: Vec<PendingReply>,
    /// Given back to the admission limits.
    pub(crate) cost: Option<Cost>,
    /// The longest wait of the replies for the delivery of the entry's events, in microseconds.
    pub(crate) delivery_wait_us: u64,
}

/// One item for each entry of a [`Tail`], which the caller keeps in step.
#[derive(Debug, Default)]
pub(crate) struct PendingCommits {
    entries: VecDeque<OnCommit>,
    /// The entries that change a key, ascending. It may lack those that are searched.
    by_key: IntMap<MapKeyHash, SmallVec<[Seq; 2]>>,
}

impl PendingCommits {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn prefetch(&self) {
        prefetch_front(&self.entries);
    }

    /// An entry was added to the tail.
    pub(crate) fn push(&mut self, entry: &Entry, on_commit: OnCommit, hash: impl Fn(&[u8]) -> KeyHash) {
        if self.entries.len() >= MAX_UNINDEXED || entry.changes.len() > MAX_UNINDEXED {
            for key in changed_keys(entry, hash) {
                self.by_key.entry(key).or_default().push(entry.position.seq);
            }
        }
        push_back(&mut self.entries, on_commit);
    }

    /// An entry was taken from the front of the tail.
    pub(crate) fn pop(&mut self, entry: &Entry, hash: impl Fn(&[u8]) -> KeyHash) -> OnCommit {
        if !self.by_key.is_empty() {
            self.unindex(entry, hash);
        }
        self.entries.pop_front().unwrap_or_default()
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

    /// The row that the key will have when all entries are committed. Outer none: no uncommitted entry
    /// changes it. Inner none: it is removed.
    pub(crate) fn find<'t>(
        &self,
        tail: &'t Tail,
        key_hash: MapKeyHash,
        map: MapId,
        key: &[u8],
    ) -> Option<Option<&'t Record>> {
        let row_in = |entry: &'t Entry| {
            let mut rows = entry.changes.iter().rev().filter_map(|change| change.row());
            rows.find_map(|(of, old, new)| {
                (of == map && new.or(old)?.key() == key).then_some((entry.position.seq, new))
            })
        };
        let indexed = self
            .by_key
            .get(&key_hash)
            .and_then(|seqs| seqs.iter().rev().find_map(|seq| row_in(tail.at(*seq)?)));
        let searched = tail.iter().take(MAX_UNINDEXED).filter(|entry| entry.changes.len() <= MAX_UNINDEXED);
        searched.filter_map(row_in).chain(indexed).max_by_key(|(seq, _)| *seq).map(|(_, row)| row)
    }

    /// Adds the reply to a retry of the `index`-th entry of the tail. Returns whether there is such an entry.
    pub(crate) fn add_retry(&mut self, index: usize, reply: PendingReply) -> bool {
        let Some(on_commit) = self.entries.get_mut(index) else { return false };
        on_commit.replies.push(reply);
        true
    }

    /// Sends a reply as soon as all entries are committed, which may be now.
    pub(crate) fn reply_after_all(&mut self, reply: PendingReply, effects: &mut Vec<Effect>) {
        match self.entries.back_mut() {
            Some(last) => last.others.push(reply),
            None => reply.send(effects),
        }
    }

    /// All replies that wait.
    pub(crate) fn into_replies(self) -> impl Iterator<Item = PendingReply> {
        self.entries.into_iter().flat_map(|on_commit| on_commit.replies.into_iter().chain(on_commit.others))
    }
}

fn changed_keys(entry: &Entry, hash: impl Fn(&[u8]) -> KeyHash) -> SmallVec<[MapKeyHash; 1]> {
    let rows = entry.changes.iter().filter_map(|change| change.row());
    rows.filter_map(|(map, old, new)| Some(MapKeyHash::of(map, hash(new.or(old)?.key())))).collect()
}
