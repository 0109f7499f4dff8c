//! Verification of a restarted replica (protocol rule 46). Checksums find damage, but a disk may be
//! well-formed and behind: only the other copies can tell.
//!
//! An unverified primary neither commits nor sends entries. It asks every node that may have the newest copy
//! whether it has more, and yields its role to one that does. An unverified backup is verified by the first
//! entries that its log continues with.

use std::collections::BTreeSet;

use embergrid_base::mutant::Mutant;
use embergrid_catalog::Replica;
use embergrid_types::{JoinId, NodeId, Position};

use super::env::ReplicaEnv;
use crate::partition::{
    messages::{
        effect::Effect,
        frame::{Body, Standing},
        proposal::Proposal,
    },
    replica::state::ReplicaState,
};

impl Standing {
    /// Compares a copy with a log that ends at `end`. Entries that conflict with that log count only if they
    /// are committed: the primary may have committed others instead.
    pub(crate) fn of(copy: &ReplicaState, end: Position) -> Self {
        let extends = copy.end() > end && copy.position_at(end.seq) == Some(end);
        if extends || copy.committed() > end { Standing::Ahead } else { Standing::NotAhead }
    }
}

/// The survey of the other copies by an unverified primary.
#[derive(Debug)]
pub(crate) struct Survey {
    /// The nodes that are not ahead. Their logs do not change while this primary sends nothing.
    answered: BTreeSet<NodeId>,
    /// The nodes that are ahead. The primary yields to one of them, and must not serve in this epoch.
    ahead: BTreeSet<NodeId>,
    /// Whether it has proposed to go on without the silent nodes. Then it must not serve in this epoch
    /// either: a learner would get entries beyond the end that the proposal names, and seem to have diverged.
    is_waiving: bool,
    /// Whether a copy has committed entries that this primary lacks.
    is_stale: bool,
    /// The end of the wait for silent nodes.
    until_us: u64,
    /// When questions and proposals are repeated.
    pub(crate) due_us: u64,
}

impl Survey {
    pub(crate) fn new(env: &ReplicaEnv) -> Self {
        let until_us = env.now.mono_us.saturating_add(env.timing.survey_us);
        Survey {
            answered: BTreeSet::new(),
            ahead: BTreeSet::new(),
            is_waiving: false,
            is_stale: false,
            until_us,
            due_us: 0,
        }
    }

    /// The epoch has moved on, so no earlier proposal can take effect.
    pub(crate) fn reconfigure(&mut self) {
        (self.ahead, self.is_waiving, self.due_us) = (BTreeSet::new(), false, 0);
    }

    /// Takes an answer.
    pub(crate) fn record(
        &mut self,
        node: NodeId,
        committed: Option<Position>,
        standing: Standing,
        state: &mut ReplicaState,
    ) {
        // The uncommitted entries of an old disk may be of a later epoch than those that were committed
        // instead.
        let own = state.committed();
        let is_missed = |at: Position| {
            at > own
                && at.generation == own.generation
                && at.seq > own.seq
                && state.position_at(at.seq) != Some(at)
        };
        let is_stale = committed.is_some_and(is_missed);
        self.is_stale |= is_stale;
        let standing = if is_stale { Standing::Ahead } else { standing };
        match standing {
            Standing::Ahead if self.ahead.insert(node) => self.due_us = 0,
            Standing::Ahead => {}
            Standing::Vouches if !self.awaits_next_epoch() => state.is_verified = true,
            Standing::NotAhead | Standing::Vouches => drop(self.answered.insert(node)),
        }
    }

    /// Verifies the state once all have answered; until then sends what is due. The successor does not know
    /// of the leases that this replica has granted, so it is proposed only after they end.
    pub(crate) fn advance(&mut self, env: &ReplicaEnv, state: &mut ReplicaState, effects: &mut Vec<Effect>) {
        let now_us = env.now.mono_us;
        let end = state.end();
        let silent = self.silent(env);
        state.is_verified = !self.awaits_next_epoch() && silent.is_empty();
        if state.is_verified || now_us < self.due_us {
            return;
        }
        self.due_us = now_us.saturating_add(env.timing.retry_us);
        if let Some(node) = self.successor(env, &silent) {
            if env.granted_until_us <= now_us {
                env.propose(Proposal::Yield { node, is_stale: self.is_stale }, effects);
            }
            return;
        }
        silent.iter().for_each(|copy| env.send(*copy, Body::Survey { end }, effects));
        // A silent backup is removed first, like any other (rule 3).
        let is_in_sync = |copy: &Replica| env.configuration.in_sync.contains(copy);
        if self.until_us <= now_us
            && !silent.iter().any(is_in_sync)
            && !env.configuration.is_primary_distrusted()
        {
            self.is_waiving = true;
            env.propose(Proposal::Waive { end }, effects);
        }
    }

    /// Whether only the next epoch can end the survey.
    fn awaits_next_epoch(&self) -> bool {
        self.is_waiving || !self.ahead.is_empty()
    }

    /// The node to yield to. Of the former holders it is the last to have left, for which the others wait:
    /// the uncommitted entries of an earlier one may have been replaced, which a comparison of the logs
    /// cannot tell.
    fn successor(&self, env: &ReplicaEnv, silent: &BTreeSet<Replica>) -> Option<NodeId> {
        let held = &env.configuration;
        let holders = || held.in_sync.iter().chain(&held.eligible).map(|replica| replica.node);
        let is_ahead = |node: &NodeId| self.ahead.contains(node);
        let is_awaited =
            |node: &NodeId| env.now.mono_us < self.until_us && silent.iter().any(|copy| copy.node == *node);
        let mut newest_first = holders().chain(held.former.iter().rev().map(|former| former.node));
        holders()
            .find(is_ahead)
            .or_else(|| newest_first.find(|node| is_ahead(node) || is_awaited(node)).filter(is_ahead))
    }

    /// The copies that may be the newest and have not answered. A former holder without a replica has no join
    /// id.
    fn silent(&self, env: &ReplicaEnv) -> BTreeSet<Replica> {
        let held = &env.configuration;
        let is_awaited = !Mutant::VerifiesWithoutSilent.is_on();
        let former = held
            .former
            .iter()
            .filter(|former| former.is_awaited && former.divergence.is_none() && is_awaited);
        let former = former.map(|former| {
            held.replica_at(former.node).unwrap_or(Replica { join: JoinId::NOBODY, node: former.node })
        });
        let copies = held.in_sync.iter().chain(&held.eligible).copied().chain(former);
        let has_answered = |node| self.answered.contains(&node) || self.ahead.contains(&node);
        copies.filter(|copy| copy.join != env.me && !has_answered(copy.node)).collect()
    }
}
