//! Takes snapshots, which are the parts of a fill as of one moment, and saves them to the replica's disk.

use std::sync::Arc;

use super::send::Sender;
use crate::partition::replica::{persistence::Mode, snapshot::Snapshot, state::ReplicaState};

/// The most of the retained log that goes into a new log on disk. Its long rows are copied at once, and count
/// against no limit.
const MAX_REWRITTEN_BYTES: usize = 16 << 20;

impl Snapshot {
    pub(crate) fn of(state: &ReplicaState) -> Self {
        Snapshot {
            parts: Sender::all_parts(state),
            tail: state.uncommitted().into_iter().map(Arc::new).collect(),
            purged: state.purge.enforced(),
        }
    }
}

impl ReplicaState {
    /// Saves the state of a complete learner to disk.
    pub(crate) fn save(&mut self) {
        match self.persistence.mode {
            Mode::Volatile => self.log.share_rows(&self.store),
            Mode::Partial | Mode::Shipping { .. } | Mode::Detached => {
                self.log.share_rows(&self.store);
                self.replace_on_disk(Mode::Logging);
            }
            Mode::Copying { is_whole } => {
                self.persistence.mode = Mode::Logging;
                // A whole log gives the state by itself, as on the primary. A snapshot would take the same
                // space again.
                if is_whole { self.persistence.sync() } else { self.persistence.save(Snapshot::of(self)) }
            }
            Mode::Logging | Mode::Inheriting => self.persistence.sync(),
        }
    }

    pub(crate) fn replace_on_disk(&mut self, mode: Mode) {
        let snapshot = Snapshot::of(self);
        let committed = self.committed().seq;
        let mut bytes = 0;
        let newest = self.log.upto(committed).rev().take_while(|entry| {
            bytes += entry.payload();
            bytes <= MAX_REWRITTEN_BYTES
        });
        let entries = newest.collect::<Vec<_>>().into_iter().rev().chain(snapshot.tail.clone());
        self.persistence.replace(entries, snapshot, committed, mode);
    }
}
