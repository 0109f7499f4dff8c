//! The role of a replica under a configuration, and the transitions between roles.

use std::sync::Arc;

use embergrid_base::mutant::Mutant;
use embergrid_catalog::{Configuration, Replica};
use embergrid_types::{Class, Error, JoinId, PartitionId};

use super::Core;
use crate::partition::{
    messages::effect::Effect,
    primary::PrimaryState,
    replication::follow::{Follower, Learner},
};

/// The role of a replica, with the state that only this role has.
pub(crate) enum Role {
    /// Orders and commits operations.
    Primary(Box<PrimaryState>),
    /// Follows the primary's log, and may be promoted.
    Backup(Follower),
    /// Is being filled.
    Learner(Learner),
    /// Does not hold the partition.
    Outside,
}

/// The role that a configuration gives to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleKind {
    /// Orders and commits operations.
    Primary,
    /// Has all committed entries, and may be promoted: an in-sync or an eligible replica.
    Backup,
    /// Is being filled.
    Learner,
    /// Does not hold the partition.
    Outside,
}

impl RoleKind {
    /// The role of the replica `me`.
    pub fn of(configuration: &Configuration, me: JoinId) -> RoleKind {
        let is_in = |replicas: &[Replica]| replicas.iter().any(|replica| replica.join == me);
        if configuration.primary == me && is_in(&configuration.in_sync) {
            RoleKind::Primary
        } else if is_in(&configuration.in_sync) || is_in(&configuration.eligible) {
            RoleKind::Backup
        } else if is_in(&configuration.learners) {
            RoleKind::Learner
        } else {
            RoleKind::Outside
        }
    }
}

impl Core {
    /// Adopts a later configuration. What the replica has learned from the primary's frames stays valid only
    /// if the same primary went on all the time. The configuration's tenure tells that, even if this replica
    /// has missed configurations in between.
    pub(crate) fn configure(&mut self, configuration: Arc<Configuration>, effects: &mut Vec<Effect>) {
        if Mutant::DropsTailAtDetach.is_on() {
            self.state.tail.packed.clear();
        }
        self.unpack_tail();
        let before = &self.env.configuration;
        if (configuration.generation, configuration.epoch) <= (before.generation, before.epoch) {
            return;
        }
        let is_same_primary = configuration.generation == before.generation
            && configuration.tenure == before.tenure
            && configuration.primary == before.primary;
        // The rows of an earlier generation were given up.
        let is_same_generation = configuration.generation == before.generation;
        let role_kind =
            if is_same_generation { RoleKind::of(&configuration, self.env.me) } else { RoleKind::Outside };
        if !(is_same_primary && role_kind == RoleKind::Primary) {
            self.step_down(&configuration, effects);
        }
        self.env.configuration = configuration;
        self.assume(role_kind, is_same_primary, effects);
    }

    /// Ends the primary's role, if this replica has it. The lease ends first, so that no reader sees what
    /// follows.
    fn step_down(&mut self, next: &Configuration, effects: &mut Vec<Effect>) {
        if !matches!(self.role, Role::Primary(_)) {
            return;
        }
        self.state.store.lease(0);
        let follower = Role::Backup(Follower::new(self.state.committed().seq));
        if let Role::Primary(primary) = std::mem::replace(&mut self.role, follower) {
            primary.step_down(next, not_primary(self.env.partition, next), effects);
            self.state.sessions.forget_in_progress();
        }
    }

    fn assume(&mut self, role_kind: RoleKind, is_same_primary: bool, effects: &mut Vec<Effect>) {
        let committed = self.state.committed().seq;
        let role = match std::mem::replace(&mut self.role, Role::Outside) {
            // A complete learner has everything that a backup has, and may be promoted in the same step.
            Role::Learner(learner) if role_kind != RoleKind::Learner && learner.is_complete() => {
                Role::Backup(learner.follower)
            }
            role => role,
        };
        self.role = match (role_kind, role) {
            (RoleKind::Outside, _) => {
                self.state.store.lease(0);
                Role::Outside
            }
            (RoleKind::Primary, Role::Primary(primary)) => Role::Primary(primary),
            (RoleKind::Primary, Role::Backup(_)) => {
                Role::Primary(Box::new(PrimaryState::begin(&self.env, &mut self.state)))
            }
            (RoleKind::Backup, Role::Backup(follower)) => {
                Role::Backup(follower.reconfigured(is_same_primary, committed))
            }
            (RoleKind::Learner, Role::Learner(mut learner)) => {
                learner.follower = learner.follower.reconfigured(is_same_primary, committed);
                Role::Learner(learner)
            }
            (RoleKind::Learner, _) => Role::Learner(Learner::new()),
            // An incomplete learner must not count as filled, whatever the configuration says: it
            // acknowledges nothing, and is removed as unresponsive. A replica that was outside never comes
            // back: its successor has another join id.
            (RoleKind::Primary | RoleKind::Backup, Role::Learner(_) | Role::Outside) => Role::Outside,
            (RoleKind::Backup, Role::Primary(primary)) => Role::Primary(primary),
        };
        if let Some(mut primary) = self.primary() {
            if is_same_primary {
                primary.reconfigure(effects);
            }
            primary.take_over(effects);
        }
    }
}

/// Tells a client to turn to the primary.
pub(crate) fn not_primary(partition: PartitionId, configuration: &Configuration) -> Error {
    let error = Error::new(Class::NotPrimary, format!("partition {partition} is led elsewhere"));
    match configuration.primary_node() {
        Some(node) => error.hint(format!("its primary is on node {node}")),
        None => error,
    }
}
