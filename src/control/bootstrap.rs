//! PURE: chooses the node that bootstraps a cluster.
//!
//! Nodes without a cluster that expect `n` members discover each other through their seeds, the configured
//! addresses of other nodes. The node with the lowest id among those it sees asks the others to promise to
//! join it, and bootstraps the cluster once it has `n - 1` promises. A node promises to at most one other,
//! and a node that bootstraps has promised to none. So fewer than `2 n` nodes can never form two clusters,
//! however the network is partitioned. A promise holds until its recipient reports that the round is over, or
//! has been unreachable for a long time.
//!
//! This file has only the state of one node and its decisions. `founding.rs` sends the messages.

use embergrid_types::NodeId;

/// The bootstrap state of a node without a cluster.
#[derive(Debug)]
pub(super) struct Bootstrap {
    me: NodeId,
    /// The number of the current round. It starts at random, to differ from the rounds before a restart.
    round: u64,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Neither requesting promises nor bound by one.
    Open,
    /// Requesting promises from other nodes.
    Asking,
    /// Bound by a promise to another node, for one of that node's rounds.
    Promised { on: NodeId, round: u64 },
    /// Bootstrapping the cluster. This state is final.
    Founding,
}

impl Bootstrap {
    /// Creates the state of a node that has made no promise.
    pub(super) fn new(me: NodeId, first_round: u64) -> Self {
        Bootstrap { me, round: first_round, state: State::Open }
    }

    /// Starts a round and returns its number; `None` if this node is bound by a promise or already
    /// bootstraps.
    pub(super) fn ask(&mut self) -> Option<u64> {
        if !matches!(self.state, State::Open | State::Asking) {
            return None;
        }

        self.round = self.round.wrapping_add(1);
        self.state = State::Asking;
        Some(self.round)
    }

    /// Abandons the current round.
    pub(super) fn give_up(&mut self) {
        if self.state == State::Asking {
            self.state = State::Open;
        }
    }

    /// Commits to bootstrapping, once there are enough promises. Returns false if this node has meanwhile
    /// promised to another.
    pub(super) fn found(&mut self) -> bool {
        let founds = self.state == State::Asking;
        if founds {
            self.state = State::Founding;
        }
        founds
    }

    /// Commits to bootstrapping a cluster of one. Returns false if this node has promised to another.
    pub(super) fn found_alone(&mut self) -> bool {
        self.ask().is_some() && self.found()
    }

    /// Handles the request of the node `on` for a promise in its `round`. Returns whether it is granted.
    pub(super) fn promise(&mut self, on: NodeId, round: u64) -> bool {
        let is_granted = match self.state {
            State::Open => true,
            // The lower id wins, or two nodes that ask each other would wait forever.
            State::Asking => on < self.me,
            State::Promised { on: recipient, .. } => on == recipient,
            State::Founding => false,
        };

        if is_granted {
            self.state = State::Promised { on, round };
        }
        is_granted
    }

    /// Whether promises made to this node for `round` are still binding.
    pub(super) fn is_round_active(&self, round: u64) -> bool {
        self.round == round && matches!(self.state, State::Asking | State::Founding)
    }

    /// The node and the round that this node has promised to.
    pub(super) fn promised_to(&self) -> Option<(NodeId, u64)> {
        match self.state {
            State::Promised { on, round } => Some((on, round)),
            _ => None,
        }
    }

    /// Releases the promise for a round that is over. A promise for a later round is kept.
    pub(super) fn release(&mut self, on: NodeId, round: u64) {
        if self.state == (State::Promised { on, round }) {
            self.state = State::Open;
        }
    }
}

/// The next bootstrap step, given the visible nodes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// Request promises from these nodes.
    Ask(Vec<NodeId>),
    /// Wait for this many more nodes.
    Wait(usize),
    /// Enough nodes are visible. Let this one, which has the lowest id, try first.
    Follow(NodeId),
}

/// Chooses the next step towards a cluster of `expected` nodes. `seen` are the visible nodes without a
/// cluster.
pub(super) fn plan(me: NodeId, expected: usize, seen: impl Iterator<Item = NodeId>) -> Plan {
    let others: Vec<NodeId> = seen.filter(|node| *node != me).collect();
    let wanted = expected.saturating_sub(1);
    match others.iter().min() {
        _ if others.len() < wanted => Plan::Wait(wanted - others.len()),
        Some(lowest) if *lowest < me => Plan::Follow(*lowest),
        _ => Plan::Ask(others),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> impl Iterator<Item = NodeId> {
        ids.iter().copied().map(NodeId)
    }

    #[test]
    fn the_lowest_of_enough_nodes_asks_the_others() {
        assert_eq!(plan(NodeId(2), 3, ids(&[])), Plan::Wait(2));
        assert_eq!(plan(NodeId(2), 3, ids(&[9])), Plan::Wait(1));
        assert_eq!(plan(NodeId(2), 3, ids(&[9, 1])), Plan::Follow(NodeId(1)));
        assert_eq!(plan(NodeId(2), 3, ids(&[9, 7, 8])), Plan::Ask(ids(&[9, 7, 8]).collect()));
    }

    #[test]
    fn a_node_promises_to_one_other() {
        let mut bootstrap = Bootstrap::new(NodeId(5), 70);
        assert!(bootstrap.promise(NodeId(9), 1));
        assert!(!bootstrap.promise(NodeId(1), 1));
        assert!(bootstrap.promise(NodeId(9), 2));
        assert_eq!(bootstrap.ask(), None);
        assert!(!bootstrap.found());
        bootstrap.release(NodeId(9), 1);
        assert_eq!(bootstrap.promised_to(), Some((NodeId(9), 2)));
        bootstrap.release(NodeId(9), 2);
        assert_eq!(bootstrap.promised_to(), None);
        assert!(bootstrap.promise(NodeId(1), 1));
    }

    #[test]
    fn one_that_asks_gives_way_to_a_lower_one_until_it_founds() {
        let mut bootstrap = Bootstrap::new(NodeId(5), 70);
        assert_eq!(bootstrap.ask(), Some(71));
        assert!(bootstrap.is_round_active(71) && !bootstrap.is_round_active(70));
        assert!(!bootstrap.promise(NodeId(6), 1));
        assert!(bootstrap.promise(NodeId(4), 1));
        assert!(!bootstrap.found() && !bootstrap.is_round_active(71));
        bootstrap.release(NodeId(4), 1);

        assert_eq!(bootstrap.ask(), Some(72));
        bootstrap.give_up();
        assert!(!bootstrap.is_round_active(72));
        assert_eq!(bootstrap.ask(), Some(73));
        assert!(bootstrap.found() && bootstrap.is_round_active(73));
        assert!(!bootstrap.promise(NodeId(4), 2));
        bootstrap.give_up();
        assert!(bootstrap.is_round_active(73));
        assert_eq!(bootstrap.ask(), None);
    }
}
