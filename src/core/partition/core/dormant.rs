//! The state of a partition outside of any configuration: read from disk, or left by a replica that was
//! removed.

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

/// Rows, sessions and log of a partition, as of some position. A [`Core`](crate::partition::Core) may begin
/// with it.
pub struct Dormant {
    pub(crate) state: ReplicaState,
}

impl Dormant {
    /// An empty one, whose first entry follows `start`. For the seed see [`Setup`](crate::partition::Setup).
    pub fn empty(start: Position, limits: &Limits, seed: u64) -> Self {
        Dormant { state: ReplicaState::new(start, Writer::new(JoinId::NOBODY, Epoch(0), seed), limits) }
    }

    /// Takes the parts of a snapshot as a learner does. None if one is missing, or the rows do not have the
    /// checksum.
    pub fn load(mut parts: impl Iterator<Item = Part>, limits: &Limits, seed: u64) -> Option<Self> {
        let Dormant { mut state } = Dormant::empty(Position::default(), limits, seed);
        let mut receiver = Receiver::begin(Epoch(0), 0, parts.next()?, &mut state, limits)?;
        for number in 1.. {
            receiver.take(number, parts.next()?, &mut state).filter(|verdict| *verdict == Verdict::Taken)?;
            if receiver.is_complete() {
                break;
            }
        }
        Some(Dormant { state })
    }

    /// Recovers a [`DiskWrite::Entry`]. Entries after the commit point are not applied: another primary may
    /// have committed others instead. False if the entry does not follow.
    pub fn recover(&mut self, entry: Entry, committed: Seq) -> bool {
        let state = &mut self.state;
        let seq = entry.position.seq;
        if seq <= state.committed().seq || seq.0 - 1 > state.end().seq.0 {
            return false;
        }
        state.tail.truncate(seq);
        state.tail.push(entry);
        state.apply_tail(if Mutant::AppliesRecoveredTail.is_on() { seq } else { committed });
        true
    }

    /// Recovers a [`DiskWrite::Committed`].
    pub fn commit(&mut self, committed: Seq) {
        self.state.apply_tail(committed);
    }

    /// Ends recovery. The log goes on where it ended, unless it is damaged.
    pub fn end_recovery(&mut self, is_damaged: bool) {
        let mode = if is_damaged { Mode::Detached } else { Mode::Logging };
        self.state.persistence = Persistence::new(mode, JoinId::NOBODY, self.end().seq);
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

    /// The last purge that it has applied.
    pub fn purged(&self) -> CatalogVersion {
        self.state.purge.enforced()
    }

    /// Compares it with a log that ends at `end`.
    pub fn standing(&self, end: Position) -> Standing {
        Standing::of(&self.state, end)
    }

    /// The entries between the two.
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

    /// A write is done that the replica had asked for before it was removed.
    pub fn confirm(&mut self, receipt: Receipt) {
        self.state.persistence.confirm(receipt);
    }

    /// Whether it is the state at some position. An unfinished copy is not.
    pub fn is_consistent(&self) -> bool {
        self.state.persistence.is_consistent()
    }
}
