//! A replica on a node that keeps rows on disk.

use embergrid_base::types::Seq;

use super::{Core, Setup};
use crate::partition::{
    DiskWrite, Dormant, Log, Place, Snapshot,
    persistence::{Mode, Persistence},
    state::ReplicaState,
};

impl Core {
    /// A replica that logs its entries. It begins with `kept`, which is of the configuration's generation or is what that has
    /// inherited; without it, empty. It will not serve before `granted_until_us`, by when the leases have run out that an earlier
    /// process may have granted.
    pub fn durable(setup: Setup, kept: Option<Dormant>, granted_until_us: u64) -> Self {
        let mut state = match kept {
            Some(Dormant { state }) => resumed(state, &setup),
            None => begun(&setup),
        };
        state.log.set_limits(&setup.limits);
        Core::with_state(setup, state, granted_until_us)
    }

    /// Hands out what is to be written to disk, in order. Nothing commits until the receipts are back.
    pub fn take_writes(&mut self, write: impl FnMut(DiskWrite)) {
        self.state.persistence.take_writes(write);
    }

    /// The whole state at this moment. It takes a handle of every row, and copies none.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::of(&self.state)
    }

    /// What is left when the replica is removed.
    pub fn into_dormant(self) -> Dormant {
        Dormant { state: self.state }
    }
}

fn begun(setup: &Setup) -> ReplicaState {
    let mut state = setup.empty_state();
    let start = state.committed();
    let (mode, write) = match Place::of(&setup.configuration, setup.me) {
        Place::Primary | Place::Backup => (Mode::Logging, DiskWrite::Begin(start)),
        Place::Learner | Place::Outside => (Mode::Partial, DiskWrite::Discard),
    };
    state.persistence = Persistence::new(mode, setup.me, start.seq);
    state.persistence.push(write);
    state
}

fn resumed(mut state: ReplicaState, setup: &Setup) -> ReplicaState {
    let start = setup.configuration.first_position();
    state.store.rejoin(setup.me, setup.configuration.epoch);
    if state.committed().generation != start.generation {
        // No copy has more than this one, so all of it counts (rule 41).
        state.apply_tail(Seq(u64::MAX));
        state.log = Log::new(start, state.log.catalog(), &setup.limits);
        state.replace_on_disk(Mode::Inheriting);
    }
    state
}
