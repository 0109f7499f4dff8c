//! A dormant copy: the data of a partition on a node that has no replica of it at present.
//!
//! Such a copy arises in two ways. At startup, the storage loads the partition's snapshot and redoes the log
//! after it, before the node knows any configuration. And a replica that is removed from its partition leaves
//! its state behind.
//!
//! The copy takes no part in replication. It is kept so that a later replica on this node can start from it
//! and only catch up, or so that the partition can be recovered from it if all other copies are lost.
//!
//! A `Mutant` is a deliberate fault that only the simulator can switch on.

use embergrid_base::mutant::Mutant;
use embergrid_types::{CatalogVersion, Epoch, JoinId, Position, Seq};

use crate::{
    partition::{
        limits::Limits,
        messages::frame::{Standing, Verdict},
        replica::{
            entry::Entry,
            persistence::{DiskWrite, Mode, Persistence, Receipt},
            snapshot::{Part, Snapshot},
            state::ReplicaState,
        },
        replication::fill::Receiver,
    },
    store::Writer,
};

/// The rows, sessions and log of a partition, as of some log position. A [`Core`](crate::partition::Core) can
/// start from it.
pub struct Dormant {
    pub(crate) state: ReplicaState,
}

impl Dormant {
    /// An empty copy, whose first entry follows `start`. For `seed`, see [`Setup`](crate::partition::Setup).
    pub fn empty(start: Position, limits: &Limits, seed: u64) -> Self {
        Dormant { state: ReplicaState::new(start, Writer::new(JoinId::NOBODY, Epoch(0), seed), limits) }
    }

    /// Loads the parts of a snapshot, in the way in which a learner (a new replica) receives its copy.
    /// Returns `None` if a part is missing, or the rows do not match the checksum in the last part.
    pub fn load(mut parts: impl Iterator<Item = Part>, limits: &Limits, seed: u64) -> Option<Self> {
        let Dormant { mut state } = Dormant::empty(Position::default(), limits, seed);
        let mut receiver = Receiver::begin(Epoch(0), 0, parts.next()?, &mut state, limits)?;

        for number in 1.. {
            let verdict = receiver.take(number, parts.next()?, &mut state)?;
            if verdict != Verdict::Taken {
                return None;
            }
            if receiver.is_complete() {
                break;
            }
        }
        Some(Dormant { state })
    }

    /// Redoes a [`DiskWrite::Entry`], which was logged with the commit point `committed`. Returns false if
    /// the entry would replace a committed one, or leave a gap.
    pub fn recover(&mut self, entry: Entry, committed: Seq) -> bool {
        let state = &mut self.state;
        let seq = entry.position.seq;
        if seq <= state.committed().seq || seq.0 - 1 > state.end().seq.0 {
            return false;
        }

        // An entry that was logged later replaces an uncommitted one at the same seq, and all after that.
        state.tail.truncate(seq);
        state.tail.push(entry);

        // Entries after the commit point are not applied: another primary may have committed others instead.
        let commit_point = if Mutant::AppliesRecoveredTail.is_on() { seq } else { committed };
        state.apply_tail(commit_point);
        true
    }

    /// Redoes a [`DiskWrite::Committed`]: applies the entries up to that commit point.
    pub fn commit(&mut self, committed: Seq) {
        self.state.apply_tail(committed);
    }

    /// Ends the recovery. Later entries continue the log on disk; if that is damaged, nothing is logged until
    /// the files are replaced.
    pub fn end_recovery(&mut self, is_damaged: bool) {
        let mode = if is_damaged { Mode::Damaged } else { Mode::Logging };
        self.state.persistence = Persistence::new(mode, JoinId::NOBODY, self.end().seq);

        // No worker takes these from a dormant copy.
        self.state.purged_entries = None;
    }

    /// The position of the last entry that is known to be committed.
    pub fn committed(&self) -> Position {
        self.state.committed()
    }

    /// The position of the last entry.
    pub fn end(&self) -> Position {
        self.state.end()
    }

    /// The catalog version as of the last committed entry.
    pub fn catalog(&self) -> CatalogVersion {
        self.state.log.catalog()
    }

    /// The catalog version of the last purge, the deletion of logs that hold erased rows, that the copy has
    /// applied.
    pub fn purged(&self) -> CatalogVersion {
        self.state.purge.enforced()
    }

    /// Tells whether this copy is ahead of a restarted primary whose log ends at `end`.
    pub fn standing(&self, end: Position) -> Standing {
        Standing::of(&self.state, end)
    }

    /// The entries after the last one that is known to be committed.
    pub fn tail(&self) -> impl Iterator<Item = &Entry> {
        self.state.tail.iter()
    }

    /// See [`Core::snapshot`](crate::partition::Core::snapshot).
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::of(&self.state)
    }

    /// See [`Core::take_writes`](crate::partition::Core::take_writes).
    pub fn take_writes(&mut self, write: impl FnMut(DiskWrite)) {
        self.state.persistence.take_writes(write);
    }

    /// Takes the receipt for a disk write that the replica had requested before it was removed.
    pub fn confirm(&mut self, receipt: Receipt) {
        self.state.persistence.confirm(receipt);
    }

    /// Whether it is the complete state as of some log position. The unfinished copy of a learner is not.
    pub fn is_consistent(&self) -> bool {
        self.state.persistence.is_consistent()
    }
}
