//! A replica on a node that keeps rows on disk.

use embergrid_base::mutant::Mutant;
use embergrid_types::{Epoch, Position, Seq};

use super::{Core, Setup, dormant::Dormant, role::RoleKind};
use crate::partition::{
    messages::{
        effect::Effect,
        frame::{Body, Standing},
    },
    replica::{
        log::Log,
        persistence::{DiskWrite, Mode, Persistence},
        snapshot::Snapshot,
        state::ReplicaState,
    },
};

impl Core {
    /// A replica that logs its entries. It begins with `kept`, which is of the configuration's generation or
    /// is what that has inherited; without it, empty. It will not serve before `granted_until_us`, by when
    /// the leases have run out that an earlier process may have granted.
    pub fn durable(setup: Setup, kept: Option<Dormant>, granted_until_us: u64) -> Self {
        let mut state = match kept {
            Some(Dormant { state }) => resumed(state, &setup),
            None => begun(&setup),
        };
        state.log.set_limits(&setup.limits);
        // A learner is verified by its fill. In the first epoch nobody has restarted.
        let is_learner = RoleKind::of(&setup.configuration, setup.me) == RoleKind::Learner;
        state.is_verified =
            is_learner || setup.configuration.epoch == Epoch(1) || Mutant::TrustsOwnDisk.is_on();
        if !is_learner && state.persistence.mode == Mode::Detached {
            state.replace_on_disk(Mode::Inheriting);
        }
        Core::with_state(setup, state, granted_until_us)
    }

    /// Hands out what is to be written to disk, in order. Nothing commits until the receipts are back.
    pub fn take_writes(&mut self, write: impl FnMut(DiskWrite)) {
        self.state.persistence.take_writes(write);
    }

    /// Whether [`Core::take_writes`] would hand out any.
    pub(crate) fn has_writes(&self) -> bool {
        self.state.persistence.has_writes()
    }

    /// The whole state at this moment. It takes a handle of every row, and copies none.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::of(&self.state)
    }

    pub(super) fn answer_survey(&self, end: Position, effects: &mut Vec<Effect>) {
        let Some(me) = self.env.configuration.replicas().find(|replica| replica.join == self.env.me) else {
            return;
        };
        let is_backup = self.role_kind() == RoleKind::Backup;
        // A partial snapshot has a log position but lacks rows, so it reports no commit point.
        let committed = (is_backup || self.state.persistence.is_consistent()).then(|| self.state.committed());
        let standing = match Standing::of(&self.state, end) {
            _ if committed.is_none() => Standing::NotAhead,
            Standing::NotAhead if is_backup && self.state.is_verified => Standing::Vouches,
            standing => standing,
        };
        self.env.tell_primary(Body::Surveyed { node: me.node, committed, standing }, effects);
    }

    /// Whether its log on disk belongs to a copy that is unfinished, of which no snapshot may be saved.
    pub fn is_filling(&self) -> bool {
        self.state.persistence.is_filling()
    }

    /// The state that remains when the replica is removed.
    pub fn into_dormant(mut self) -> Dormant {
        if self.is_filling() {
            self.state.persistence.discard();
        }
        Dormant { state: self.state }
    }
}

fn begun(setup: &Setup) -> ReplicaState {
    let mut state = setup.empty_state();
    let start = state.committed();
    let (mode, write) = match RoleKind::of(&setup.configuration, setup.me) {
        RoleKind::Primary | RoleKind::Backup => (Mode::Logging, DiskWrite::Begin(start)),
        RoleKind::Learner | RoleKind::Outside => (Mode::Partial, DiskWrite::Discard),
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
        state.log = Log::new(start, state.time, state.log.catalog(), &setup.limits);
        state.replace_on_disk(Mode::Inheriting);
    }
    state
}
