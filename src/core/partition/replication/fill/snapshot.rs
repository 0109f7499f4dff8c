//! Takes snapshots of a replica, and saves them to its disk.
//!
//! A snapshot consists of the same parts as a *fill*, the copy that a primary sends to a new replica (a
//! learner), but all of them are taken at one moment. This file also decides what a learner has to write when
//! its fill is complete, so that its disk can reproduce its state (protocol rule 38).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use super::send::Sender;
use crate::partition::replica::{persistence::Mode, snapshot::Snapshot, state::ReplicaState};

/// The most bytes of the retained log that are rewritten into a new log on disk. Packing them copies their
/// long rows all at once, and those copies count against no memory limit.
const MAX_REWRITTEN_BYTES: usize = 16 << 20;

impl Snapshot {
    /// A snapshot of the committed state, with the uncommitted entries after it.
    pub(crate) fn of(state: &ReplicaState) -> Self {
        Snapshot {
            parts: Sender::all_parts(state),
            tail: state.uncommitted().into_iter().map(Arc::new).collect(),
            purged: state.purge.enforced(),
        }
    }
}

impl ReplicaState {
    /// Finishes the fill of a learner, and queues the writes that make its state durable.
    ///
    /// If the retained log (the latest committed entries, in memory) has come with the copy, it holds
    /// duplicates of the store's long rows. `share_rows` frees those.
    pub(crate) fn save(&mut self) {
        match self.persistence.mode {
            Mode::Volatile => self.log.share_rows(&self.store),
            // The disk has no log that leads to this state.
            Mode::Partial | Mode::Shipping { .. } | Mode::Damaged => {
                self.log.share_rows(&self.store);
                self.replace_on_disk(Mode::Logging);
            }
            // The disk has the primary's older log, and all entries since.
            Mode::Copying { is_whole } => {
                self.persistence.mode = Mode::Logging;
                // A whole log reproduces the state by itself, as on the primary. A snapshot would take the
                // same space again.
                if is_whole { self.persistence.sync() } else { self.persistence.save(Snapshot::of(self)) }
            }
            // The learner has only caught up, and has logged every entry on the way.
            Mode::Logging | Mode::Inheriting => self.persistence.sync(),
        }
    }

    /// Replaces the partition's files by a snapshot and a new log, and continues in `mode`.
    pub(crate) fn replace_on_disk(&mut self, mode: Mode) {
        let snapshot = Snapshot::of(self);
        let committed = self.committed().seq;

        // Recovery needs only the snapshot. The newest committed entries are rewritten for subscribers and
        // learners.
        let mut newest_first = Vec::new();
        let mut bytes = 0;
        for entry in self.log.upto(committed).rev() {
            bytes += entry.payload();
            if bytes > MAX_REWRITTEN_BYTES {
                break;
            }
            newest_first.push(entry);
        }

        let entries = newest_first.into_iter().rev().chain(snapshot.tail.clone());
        self.persistence.replace(entries, snapshot, committed, mode);
    }
}
