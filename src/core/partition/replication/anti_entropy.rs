//! Anti-entropy (protocol rule 20): the checksums of the in-sync replicas are compared at the same log
//! position.
//!
//! At a fixed interval the primary asks every in-sync replica for the checksum of its rows as of the last
//! committed entry. A replica that has applied more does not answer: the next round will do. When all have
//! answered, the replicas that differ are expelled and filled again, if most agree with the primary.
//! Otherwise nobody can say which rows are right: an alarm is raised, and nothing is changed.

use embergrid_types::{JoinId, Position};
use smallvec::SmallVec;

use super::{env::ReplicaEnv, peers::Peers, phase::Phase};
use crate::partition::{
    messages::{
        effect::{Difference, Effect},
        frame::Body,
        proposal::Proposal,
    },
    replica::state::ReplicaState,
    timing::next_multiple_us,
};

/// The state of the comparison.
#[derive(Debug)]
pub(crate) struct Comparison {
    /// When the next round begins.
    next_us: u64,
    round: Option<Round>,
    /// The replicas differ, and nobody can say which of them is right.
    pub(crate) is_inconclusive: bool,
}

/// One round, until all have answered.
#[derive(Debug)]
struct Round {
    at: Position,
    /// The primary's own.
    checksum: u64,
    answers: SmallVec<[(JoinId, u64); 2]>,
}

impl Comparison {
    pub(crate) fn new(env: &ReplicaEnv) -> Self {
        let next_us = next_multiple_us(env.now.mono_us, env.timing.compare_us);
        Comparison { next_us, round: None, is_inconclusive: false }
    }
}

/// Compares the replicas.
pub(crate) struct AntiEntropy<'a> {
    pub(crate) env: &'a ReplicaEnv,
    pub(crate) state: &'a ReplicaState,
    pub(crate) phase: &'a Phase,
    pub(crate) peers: &'a Peers,
    pub(crate) comparison: &'a mut Comparison,
}

impl AntiEntropy<'_> {
    /// Begins a round if one is due.
    pub(crate) fn compare(&mut self, effects: &mut Vec<Effect>) {
        let now_us = self.env.now.mono_us;
        let at = self.state.committed();
        if self.comparison.next_us > now_us || *self.phase != Phase::Serving {
            return;
        }
        self.comparison.next_us = next_multiple_us(now_us, self.env.timing.compare_us);
        let checksum = self.state.store.checksum();
        self.comparison.round = Some(Round { at, checksum, answers: SmallVec::new() });
        for peer in self.peers.in_sync() {
            self.env.send(peer.replica, Body::Compare { at }, effects);
        }
    }

    /// Takes the checksum of a replica.
    pub(crate) fn handle_checksum(
        &mut self,
        from: JoinId,
        at: Position,
        checksum: u64,
        effects: &mut Vec<Effect>,
    ) {
        let Some(round) = self.comparison.round.as_mut().filter(|round| round.at == at) else { return };
        if round.answers.iter().all(|(join, _)| *join != from) {
            round.answers.push((from, checksum));
        }
        let has_answered = |join| round.answers.iter().any(|(answered, _)| *answered == join);
        if self.peers.in_sync().all(|peer| has_answered(peer.replica.join))
            && let Some(round) = self.comparison.round.take()
        {
            self.judge(round, effects);
        }
    }

    fn judge(&mut self, Round { at, checksum, answers }: Round, effects: &mut Vec<Effect>) {
        let differing = answers.iter().filter(|(_, other)| *other != checksum).count();
        let agreeing = answers.len() - differing + 1;
        let was_inconclusive = self.comparison.is_inconclusive;
        self.comparison.is_inconclusive = differing >= agreeing;
        if differing < agreeing {
            for (join, _) in answers.iter().filter(|(_, other)| *other != checksum) {
                self.env.propose(Proposal::Expel { join: *join }, effects);
            }
        } else if !was_inconclusive {
            let partition = self.env.partition;
            let others = answers.into_vec();
            effects.push(Effect::Differ(Difference { partition, at, checksum, others }));
        }
    }
}

/// Answers with the checksum as of a committed entry, if it is the last one that this replica has applied.
pub(super) fn answer(at: Position, state: &ReplicaState, env: &ReplicaEnv, effects: &mut Vec<Effect>) {
    if at == state.committed() {
        env.tell_primary(Body::Checksum { at, checksum: state.store.checksum() }, effects);
    }
}
