//! Verification of a restarted replica (protocol rule 46).
//!
//! Checksums find damage, but a disk may be well-formed and still behind, for example if it was restored from
//! an old backup. Only the other copies can tell. So a replica that starts from disk is *unverified*.
//!
//! An unverified primary neither commits nor sends entries. It first takes a *survey*: it asks every node
//! that may have the newest copy whether it has more. These are the other replicas that could be promoted,
//! and the *former holders*, nodes that have left the partition but kept their copy. The survey ends in one
//! of three ways:
//!
//! - No copy is ahead, or a verified backup vouches for the primary's log. The primary is verified.
//! - A copy is ahead. The primary proposes to *yield* its role to that node.
//! - Some nodes stay silent for too long. The primary proposes to *waive* their answers. The control group
//!   then records where its log ended, so that those copies can be compared with it when they return.
//!
//! An unverified backup needs no survey. It is verified when the primary's entries continue its log.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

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
    /// Tells whether a copy is ahead of a primary whose log ends at `end`.
    ///
    /// It is if it continues that log. Entries that conflict with that log count only if they are committed,
    /// because the primary may have committed others instead.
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
    /// Whether the primary has proposed to go on without the silent nodes. Then it must not serve before the
    /// next configuration (*epoch*) either: a new replica would get entries beyond the end that the proposal
    /// names, and would later seem to have diverged.
    is_waiving: bool,
    /// Whether a copy has committed entries that this primary lacks.
    is_stale: bool,
    /// The end of the wait for silent nodes.
    until_us: u64,
    /// The time at which questions and proposals are sent next.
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

    /// Adopts a new epoch. No earlier proposal can take effect any more, so the survey forgets them, and asks
    /// the nodes that were ahead again.
    pub(crate) fn reconfigure(&mut self) {
        self.ahead.clear();
        self.is_waiving = false;
        self.due_us = 0;
    }

    /// Takes the answer of a node: the commit point of its copy, and whether it finds itself ahead.
    pub(crate) fn record(
        &mut self,
        node: NodeId,
        committed: Option<Position>,
        mut standing: Standing,
        state: &mut ReplicaState,
    ) {
        // The node has compared its copy with the end of this log. That is not enough: an old disk may end
        // with uncommitted entries of a later epoch than those that were committed instead, and so seem
        // newer.
        if committed.is_some_and(|position| lacks_committed(state, position)) {
            self.is_stale = true;
            standing = Standing::Ahead;
        }

        match standing {
            Standing::Ahead => {
                let is_news = self.ahead.insert(node);
                if is_news {
                    self.due_us = 0;
                }
            }
            Standing::Vouches if !self.awaits_next_epoch() => state.is_verified = true,
            Standing::NotAhead | Standing::Vouches => {
                self.answered.insert(node);
            }
        }
    }

    /// Verifies the state once all nodes have answered and none is ahead. Until then, it sends the questions
    /// and proposals that are due.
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
            // The successor does not know of the leases that this replica has granted, so it is proposed only
            // after they have ended.
            if env.granted_until_us <= now_us {
                env.propose(Proposal::Yield { node, is_stale: self.is_stale }, effects);
            }
            return;
        }

        for copy in &silent {
            env.send(*copy, Body::Survey { end }, effects);
        }

        // A silent in-sync backup is not waived: it is first removed, like any other that does not answer
        // (rule 3). A distrusted primary, whose data directory is known to be stale, waits for ever.
        let may_waive = self.until_us <= now_us
            && !silent.iter().any(|copy| env.configuration.in_sync.contains(copy))
            && !env.configuration.is_primary_distrusted();
        if may_waive {
            self.is_waiving = true;
            env.propose(Proposal::Waive { end }, effects);
        }
    }

    /// Whether only the next epoch can end the survey, because the primary yields or waives.
    fn awaits_next_epoch(&self) -> bool {
        self.is_waiving || !self.ahead.is_empty()
    }

    /// The node to yield to. Returns `None` if no node is ahead, or a better one may still answer.
    fn successor(&self, env: &ReplicaEnv, silent: &BTreeSet<Replica>) -> Option<NodeId> {
        let configuration = &env.configuration;
        let holders = configuration.in_sync.iter().chain(&configuration.eligible).map(|replica| replica.node);
        if let Some(node) = holders.clone().find(|node| self.ahead.contains(node)) {
            return Some(node);
        }

        // Among former holders, the last to have left wins. The uncommitted entries of an earlier one may
        // have been replaced, which a comparison of the logs cannot tell. So a former holder is chosen only
        // when all newer copies have answered, or the wait for them is over.
        let is_waiting = env.now.mono_us < self.until_us;
        let former_newest_first = configuration.former.iter().rev().map(|former| former.node);
        for node in holders.chain(former_newest_first) {
            if self.ahead.contains(&node) {
                return Some(node);
            }
            if is_waiting && silent.iter().any(|copy| copy.node == node) {
                return None;
            }
        }
        None
    }

    /// The other copies that may be the newest and have not answered.
    fn silent(&self, env: &ReplicaEnv) -> BTreeSet<Replica> {
        let configuration = &env.configuration;
        let holders = configuration.in_sync.iter().chain(&configuration.eligible).copied();

        // A former holder matters unless the partition has committed without it, or it was waived before. It
        // has a join id only if it is back as a replica.
        let awaited = configuration.former.iter().filter(|former| {
            former.is_awaited && former.divergence.is_none() && !Mutant::VerifiesWithoutSilent.is_on()
        });
        let former_holders = awaited.map(|former| {
            let node = former.node;
            configuration.replica_at(node).unwrap_or(Replica { join: JoinId::NOBODY, node })
        });

        holders
            .chain(former_holders)
            .filter(|copy| copy.join != env.me && !self.has_answered(copy.node))
            .collect()
    }

    fn has_answered(&self, node: NodeId) -> bool {
        self.answered.contains(&node) || self.ahead.contains(&node)
    }
}

/// Whether `committed`, the commit point of another copy, lies beyond that of this state and names an entry
/// that its log does not have.
fn lacks_committed(state: &ReplicaState, committed: Position) -> bool {
    let own = state.committed();
    committed > own
        && committed.generation == own.generation
        && committed.seq > own.seq
        && state.position_at(committed.seq) != Some(committed)
}
