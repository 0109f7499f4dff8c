//! PURE: election timer with pre-vote, which openraft 0.9 lacks.
//!
//! Consensus itself draws an election timeout once a process and has no vote before the vote: two nodes whose timeouts
//! are alike can go on splitting the vote for ever, and a node that could not win makes the present leader step down. So
//! its own timer is off. A node that has not heard of a leader for a while first asks whether others would vote for it,
//! and stands if a majority would; each time it waits anew for a while drawn at random. Time is counted in steps.

use std::time::Duration;

use super::raft::LogId;
use embergrid_base::types::NodeId;

/// How long a step is.
pub(super) const STEP_MS: u64 = 20;
/// For so long after a sign of the leader a voter elects nobody else: a little longer than consensus takes its lease to
/// last, so that who is promised a vote gets it.
pub(super) const LEASE_STEPS: u32 = 16;
/// What is drawn on top of it, at most.
const DRAWN_STEPS: u32 = 10;
/// How long one that stands, or was promised a vote, is given.
const ELECTING_STEPS: u32 = 12;
/// A leader that is silent for so long is replaced, if the others can elect one.
pub(super) const REPLACED_STEPS: u32 = LEASE_STEPS + DRAWN_STEPS + ELECTING_STEPS;

/// Decides when this node asks for votes.
#[derive(Debug)]
pub(super) struct ElectionTimer {
    me: NodeId,
    /// Since the last sign of a leader.
    silent: u32,
    /// Until this node may stand, once the leader is silent.
    wait: u32,
    is_asking: bool,
    /// Its log is from disk, and no leader has shown yet that it is complete (protocol rule 47).
    is_unverified: bool,
    /// The last entry that another node has told to be committed, and that node.
    committed: Option<(LogId, NodeId)>,
    has_refused: bool,
    /// The steps that an election waits for silent nodes, when it depends on unverified logs.
    patience: u32,
    /// The steps since it could have been won without them.
    waited: Option<u32>,
}

impl ElectionTimer {
    /// As if the leader had been heard just now. `dice` is any number.
    pub(super) fn new(me: NodeId, has_restarted: bool, patience: Duration, dice: u64) -> Self {
        let patience = u32::try_from(patience.as_millis() / u128::from(STEP_MS)).unwrap_or(u32::MAX);
        ElectionTimer {
            me,
            silent: 0,
            wait: drawn(dice),
            is_asking: false,
            is_unverified: has_restarted,
            committed: None,
            has_refused: false,
            patience,
            waited: None,
        }
    }

    /// This node has all that a leader has committed.
    pub(super) fn verified(&mut self) {
        self.is_unverified = false;
    }

    /// Whether its log is known to lack nothing that it has acknowledged.
    pub(super) fn is_verified(&self) -> bool {
        !self.is_unverified
    }

    /// Takes what the others have `told` to be committed. Returns a node that has committed more than a log with this `last` entry
    /// has, whenever it said so. Such a log must not lead, however long it waits.
    pub(super) fn ahead_of(&mut self, last: Option<LogId>, told: Option<(LogId, NodeId)>) -> Option<NodeId> {
        self.committed = self.committed.max(told);
        self.committed.filter(|(committed, _)| last < Some(*committed)).map(|(_, node)| node)
    }

    /// This node does not stand, though a majority would elect it. Whether that is news.
    pub(super) fn is_first_refusal(&mut self) -> bool {
        !std::mem::replace(&mut self.has_refused, true)
    }

    /// An election could be won only with unverified logs, while a node is silent or has more. Whether the wait for it is over.
    pub(super) fn has_waited(&mut self) -> bool {
        *self.waited.get_or_insert(0) >= self.patience
    }

    /// A sign of the leader.
    pub(super) fn heard(&mut self, dice: u64) {
        self.silent = 0;
        self.wait = drawn(dice);
        self.is_asking = false;
        self.waited = None;
    }

    /// A step has passed; whether it is time to ask for votes. Then [`asked`](Self::asked) follows.
    pub(super) fn step(&mut self) -> bool {
        self.silent = self.silent.saturating_add(1);
        self.waited = self.waited.map(|waited| waited.saturating_add(1));
        if !self.has_lost_leader() {
            return false;
        }
        self.wait = self.wait.saturating_sub(1);
        self.is_asking = self.wait == 0;
        self.is_asking
    }

    /// Whether nothing was heard of a leader for so long that another may be elected.
    pub(super) fn has_lost_leader(&self) -> bool {
        self.silent >= LEASE_STEPS
    }

    /// All that were asked have answered, and a majority said yes or not; whether this node stands.
    pub(super) fn asked(&mut self, would_win: bool, dice: u64) -> bool {
        let stands = self.is_asking && would_win;
        if self.is_asking {
            self.is_asking = false;
            self.wait = drawn(dice).saturating_add(if stands { ELECTING_STEPS } else { 0 });
        }
        stands
    }

    /// Another asks whether it would have this node's vote. If so, this one lets it go first.
    pub(super) fn would_vote(&mut self, candidate: NodeId, has_as_much: bool, dice: u64) -> bool {
        // Of two that ask each other one must give way.
        let goes_first = self.is_asking && self.me < candidate;
        let would = self.has_lost_leader() && has_as_much && !goes_first;
        if would {
            self.is_asking = false;
            self.wait = ELECTING_STEPS.saturating_add(drawn(dice));
        }
        would
    }
}

fn drawn(dice: u64) -> u32 {
    // Below DRAWN_STEPS.
    1 + (dice % u64::from(DRAWN_STEPS)) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_was_ahead_is_remembered_until_the_log_has_caught_up() {
        let id = |index| LogId::new(openraft::CommittedLeaderId::new(1, 1), index);
        let mut timer = ElectionTimer::new(NodeId(1), true, Duration::ZERO, 0);
        assert_eq!(timer.ahead_of(Some(id(5)), Some((id(5), NodeId(2)))), None);
        assert_eq!(timer.ahead_of(Some(id(5)), Some((id(7), NodeId(3)))), Some(NodeId(3)));
        assert_eq!(timer.ahead_of(Some(id(6)), None), Some(NodeId(3)));
        assert_eq!(timer.ahead_of(Some(id(7)), None), None);
    }

    fn node(me: u64) -> ElectionTimer {
        ElectionTimer::new(NodeId(me), true, Duration::from_millis(5 * STEP_MS), 2)
    }

    fn steps(timer: &mut ElectionTimer, most: u32) -> Option<u32> {
        (1..=most).find(|_| timer.step())
    }

    #[test]
    fn a_node_asks_once_the_leader_was_silent_and_its_draw_is_over() {
        let mut timer = node(1);
        assert_eq!(steps(&mut timer, 10), None);
        timer.heard(4);
        assert_eq!(steps(&mut timer, 40), Some(LEASE_STEPS + 4));
        assert!(!timer.asked(false, 0));
        assert_eq!(steps(&mut timer, 40), Some(1));
        assert!(timer.asked(true, 6));
        assert_eq!(steps(&mut timer, 40), Some(ELECTING_STEPS + 7));
        timer.heard(0);
        assert!(!timer.asked(true, 0));
    }

    #[test]
    fn a_vote_is_promised_when_the_leader_is_lost_to_who_has_as_much() {
        let mut timer = node(1);
        assert!(!timer.would_vote(NodeId(2), true, 0));
        assert_eq!(steps(&mut timer, LEASE_STEPS), None);
        assert!(!timer.would_vote(NodeId(2), false, 0));
        assert!(timer.would_vote(NodeId(2), true, 0));
        // Lets it go first.
        assert_eq!(steps(&mut timer, 40), Some(ELECTING_STEPS + 1));
    }

    #[test]
    fn the_wait_for_silent_voters_begins_when_it_first_matters() {
        let mut timer = node(1);
        steps(&mut timer, 40);
        assert!(!timer.has_waited());
        for _ in 0..4 {
            timer.step();
        }
        assert!(!timer.has_waited());
        timer.step();
        assert!(timer.has_waited());
        timer.heard(0);
        assert!(!timer.has_waited());
    }

    #[test]
    fn of_two_that_ask_each_other_the_lower_one_stands() {
        let (mut one, mut two) = (node(1), node(2));
        assert!(steps(&mut one, 40).is_some() && steps(&mut two, 40).is_some());
        assert!(!one.would_vote(NodeId(2), true, 0));
        assert!(two.would_vote(NodeId(1), true, 0));
        assert!(one.asked(true, 0));
        assert!(!two.asked(true, 0));
    }
}
