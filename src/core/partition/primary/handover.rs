//! Hand-over: a planned transfer of the primary's role to a backup (protocol rule 18).
//!
//! The supervisor appoints a successor. As soon as it can, the primary defers requests, appends nothing more,
//! and waits until all of its entries are committed, and so acknowledged by the successor. It releases its
//! lease and only then proposes the hand-over. The successor serves without waiting for the end of the lease
//! that it granted.
//!
//! That is safe because a primary that has proposed neither commits nor serves reads in this epoch again,
//! unless no copy of the proposal can take effect any more: each was refused, or the epoch has moved on, for
//! the proposal is a compare-and-set on the epoch. While the outcome is unknown, it proposes again and waits.
//! No lease of an earlier primary is left either: to serve, this one had waited for its end, or had taken
//! over by a hand-over itself.

use embergrid_base::mutant::Mutant;
use embergrid_types::JoinId;

use super::Primary;
use crate::partition::{
    messages::{effect::Effect, proposal::Proposal},
    replication::phase::{HandOver, Phase},
};

impl Primary<'_> {
    /// Takes a hand-over as far as it can go now, if a successor is appointed.
    pub(crate) fn hand_over(&mut self, effects: &mut Vec<Effect>) {
        let Some(to) = self.env.configuration.successor else { return };
        if self.may_hand_over(to) {
            let until_us = self.env.now.mono_us.saturating_add(self.env.timing.failure_us);
            self.primary.phase = Phase::HandingOver(HandOver::Committing { until_us });
        }
        match self.primary.phase {
            Phase::HandingOver(HandOver::Committing { until_us }) => {
                self.propose_once_committed(to, until_us, effects);
            }
            Phase::HandingOver(HandOver::Proposed { open, again_us }) if again_us <= self.env.now.mono_us => {
                if Mutant::TakesSilenceForRefusal.is_on() {
                    return self.abort_hand_over(effects);
                }
                self.propose_hand_over(to, open + 1, effects);
            }
            _ => {}
        }
    }

    /// Whether a hand-over is likely to succeed: all in-sync replicas respond, and none is joining.
    fn may_hand_over(&self, to: JoinId) -> bool {
        let now_us = self.env.now.mono_us;
        let peers = &self.primary.peers;
        self.is_serving()
            && self.primary.no_hand_over_until_us <= now_us
            && !peers.is_one_joining()
            && peers.commit_point(self.state.end().seq).is_some()
            && peers.in_sync().any(|peer| peer.replica.join == to)
            && peers.in_sync().all(|peer| peer.is_responsive(now_us))
    }

    fn propose_once_committed(&mut self, to: JoinId, until_us: u64, effects: &mut Vec<Effect>) {
        let end = self.state.end().seq;
        let has_all = self.primary.peers.find(to).is_some_and(|peer| peer.acked >= end);
        if self.state.tail.is_empty() && has_all || Mutant::HandsOverEarly.is_on() {
            self.propose_hand_over(to, 1, effects);
        } else if until_us <= self.env.now.mono_us {
            self.abort_hand_over(effects);
        }
    }

    fn propose_hand_over(&mut self, to: JoinId, open: u32, effects: &mut Vec<Effect>) {
        let again_us = self.env.now.mono_us.saturating_add(self.env.timing.proposal_us);
        self.primary.phase = Phase::HandingOver(HandOver::Proposed { open, again_us });
        // Renewed in this phase, the lease ends.
        self.lease().renew();
        self.env.propose(Proposal::HandOver { join: to }, effects);
    }

    /// One copy of the proposal will never take effect.
    pub(crate) fn handle_refused_hand_over(&mut self, effects: &mut Vec<Effect>) {
        let Phase::HandingOver(HandOver::Proposed { open, .. }) = &mut self.primary.phase else { return };
        *open -= 1;
        if *open == 0 {
            self.abort_hand_over(effects);
        }
    }

    /// Gives up the hand-over and goes on as the primary.
    pub(crate) fn abort_hand_over(&mut self, effects: &mut Vec<Effect>) {
        let now_us = self.env.now.mono_us;
        let pause_us = self.env.timing.failure_us;
        self.primary.no_hand_over_until_us = now_us.saturating_add(pause_us);
        self.serve(effects);
    }
}
