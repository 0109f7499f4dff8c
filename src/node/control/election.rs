//! Elections, held when a leader is missed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use super::{audience::Audience, election_timer::STEP_MS, folder::random, group::Group, raft::LogId};
use crate::net::{Call, Net};
use embergrid_base::types::NodeId;

/// How long those may take that are asked for a promise.
const ASKING: Duration = Duration::from_millis(150);

/// What a majority has heard from a leader is answered within this, but for a lost packet or a busy processor.
const ANSWERED_MS: u64 = 300;

/// Asks whether the caller, whose log ends so, would be elected.
#[derive(Clone, Serialize, Deserialize)]
struct Would {
    last: Option<LogId>,
}

impl Call for Would {
    const NAME: &'static str = "control.would";
    type Answer = Ballot;
}

/// A node's answer. Those without a vote are asked too: the candidate's list of voters may be old.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Ballot {
    is_promised: bool,
    /// Its log is longer than the candidate's.
    has_more: bool,
    /// The last entry that it has applied.
    committed: Option<LogId>,
    /// Its log lacks nothing that it has acknowledged. That of a restarted node may be an old copy.
    is_verified: bool,
}

/// The answers so far, by node.
struct Ballots(BTreeMap<NodeId, Ballot>);

impl Ballots {
    fn is_majority(&self, voters: &[BTreeSet<NodeId>], counts: impl Fn(&Ballot) -> bool) -> bool {
        is_majority(
            voters,
            &self.0.iter().filter(|(_, ballot)| counts(ballot)).map(|(node, _)| *node).collect(),
        )
    }

    /// Whether the candidate has every committed entry, by Raft's own argument.
    fn is_won_by_verified(&self, voters: &[BTreeSet<NodeId>]) -> bool {
        self.is_majority(voters, |ballot| ballot.is_promised && ballot.is_verified)
    }

    /// Whether all of these have answered, and none has a longer log.
    fn is_longest_of(&self, mut awaited: impl Iterator<Item = NodeId>) -> bool {
        awaited.all(|node| self.0.contains_key(&node)) && self.0.values().all(|ballot| !ballot.has_more)
    }

    /// The last entry that is known to be committed, and a node that has it.
    fn committed(&self) -> Option<(LogId, NodeId)> {
        self.0.iter().filter_map(|(node, ballot)| Some((ballot.committed?, *node))).max()
    }
}

/// Answers who asks for a promise from now on.
pub(super) fn answer(group: &Arc<Group>, net: &Net) {
    group.answer(net, async |group, from, Would { last }| {
        group.belongs(from)?;
        let has_as_much = last >= group.log.last();
        let committed = group.raft.metrics().borrow().last_applied;
        let mut timer = group.election_timer.lock();
        let is_promised = !group.leads() && timer.would_vote(from.node, has_as_much, random());
        Ok(Ballot { is_promised, has_more: !has_as_much, committed, is_verified: timer.is_verified() })
    });
}

/// Stands for election when the leader is missed, until the group has ended. Where this node leads, it falls silent when
/// nobody answers, and when it has handed over its vote, so that another is elected.
pub(super) async fn watch(group: Weak<Group>, speaks: Arc<AtomicBool>) {
    let mut audience = Audience::default();
    let mut steps = interval(Duration::from_millis(STEP_MS));
    // A node that was halted has missed nothing of a leader that it could have heard.
    steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        steps.tick().await;
        let Some(group) = group.upgrade() else { return };
        let leads = group.leads();
        let has_audience = audience.step(!leads || group.is_answered());
        speaks.store(has_audience && !(leads && group.has_handed_over_vote()), Ordering::Relaxed);
        if leads {
            let mut timer = group.election_timer.lock();
            timer.heard(random());
            timer.verified();
            continue;
        }
        if group.election_timer.lock().step() {
            group.stand().await;
        }
    }
}

impl Group {
    /// Whether a majority has answered this leader of late.
    fn is_answered(&self) -> bool {
        let since_ms = self.raft.metrics().borrow().millis_since_quorum_ack;
        since_ms.is_some_and(|since_ms| since_ms < ANSWERED_MS)
    }

    /// Whether there is a leader that can decide, as far as this node can tell.
    pub(super) fn is_led(&self) -> bool {
        if self.leads() { self.is_answered() } else { !self.election_timer.lock().has_lost_leader() }
    }

    /// Whether it is decided that this node does not vote. Consensus lets it lead all the same.
    fn has_handed_over_vote(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let membership = &metrics.membership_config;
        let is_decided = *membership.log_id() <= metrics.last_applied;
        is_decided && membership.voter_ids().all(|voter| voter != self.me.id.0)
    }

    /// Asks the other nodes, and stands for election if it can be won.
    async fn stand(&self) {
        let (voters, nodes) = self.voters_and_nodes().await;
        let votes = voters.iter().any(|config| config.contains(&self.me.id));
        let would_win = votes && self.may_stand(&voters, nodes, &self.canvass(&voters).await);
        let stands = self.election_timer.lock().asked(would_win, random());
        if stands && let Err(fatal) = self.raft.trigger().elect().await {
            tracing::warn!("this node cannot stand for election: {fatal}");
        }
    }

    /// Whether the election can be won, and must not wait for one of `nodes` that may have a longer log (protocol rule 47).
    fn may_stand(&self, voters: &[BTreeSet<NodeId>], nodes: BTreeSet<NodeId>, ballots: &Ballots) -> bool {
        if ballots.is_won_by_verified(voters) {
            return true;
        }
        let last = self.log.last();
        let mut timer = self.election_timer.lock();
        let ahead = timer.ahead_of(last, ballots.committed());
        if !ballots.is_majority(voters, |ballot| ballot.is_promised) {
            return false;
        }
        let Some(ahead) = ahead else {
            return ballots.is_longest_of(nodes.into_iter()) || timer.has_waited();
        };
        // By Raft's argument, no such majority exists unless a log in it has lost entries.
        if timer.is_first_refusal() {
            self.tell_behind(ahead);
        }
        false
    }

    fn tell_behind(&self, ahead: NodeId) {
        let catalog = self.catalog();
        let name = catalog.member(ahead).map_or_else(|| ahead.to_string(), |member| member.node.name.clone());
        tracing::error!(
            "this node does not lead, because the node `{name}` has committed changes of the metadata that it lacks: a data \
             folder was put back from a copy. If no other node is elected, stop all, and put the current folder back or run \
             `embergrid cluster force-new` on the folder of `{name}`"
        );
    }

    /// The answers of all nodes that are known, this one included.
    async fn canvass(&self, voters: &[BTreeSet<NodeId>]) -> Ballots {
        let own = Ballot {
            is_promised: true,
            has_more: false,
            committed: None,
            is_verified: self.election_timer.lock().is_verified(),
        };
        let mut ballots = Ballots(BTreeMap::from([(self.me.id, own)]));
        let Some(net) = &self.net else { return ballots };
        let would = Would { last: self.log.last() };
        let known = voters.iter().flatten().copied().chain(self.addresses().into_keys());
        let others: BTreeSet<NodeId> = known.filter(|node| *node != self.me.id).collect();
        let mut asked = JoinSet::new();
        for other in others {
            let (net, would) = (net.clone(), would.clone());
            asked.spawn(async move { (other, net.call(other, &would, ASKING).await) });
        }
        while let Some(answered) = asked.join_next().await {
            if let Ok((other, Ok(ballot))) = answered {
                ballots.0.insert(other, ballot);
            }
            if ballots.is_won_by_verified(voters) {
                break;
            }
        }
        ballots
    }
}

/// Whether these are a majority, of both sets where the voters are being changed.
pub(super) fn is_majority(voters: &[BTreeSet<NodeId>], of: &BTreeSet<NodeId>) -> bool {
    voters.iter().all(|config| 2 * config.intersection(of).count() > config.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_of_each_set_counts() {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        assert!(is_majority(&[ids(&[1])], &ids(&[1])));
        assert!(!is_majority(&[ids(&[1, 2])], &ids(&[1])));
        assert!(is_majority(&[ids(&[1, 2, 3])], &ids(&[1, 3])));
        assert!(!is_majority(&[ids(&[1, 2, 3, 4])], &ids(&[1, 3])));
        assert!(!is_majority(&[ids(&[1, 2, 3]), ids(&[1, 4, 5])], &ids(&[1, 3])));
        assert!(is_majority(&[ids(&[1, 2, 3]), ids(&[1, 4, 5])], &ids(&[1, 3, 4])));
    }
}
