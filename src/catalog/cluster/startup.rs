//! The startup check, which holds a rollout until the next node can be stopped.

use embergrid_types::NodeId;

use super::{
    configuration::Configuration,
    health::{ClusterHealth, NodeState},
    member::Member,
};
use crate::state::Catalog;

/// The reason why a started node blocks a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holdup {
    /// The number of its replicas that are incomplete.
    Incomplete(usize),
    /// The number of partitions with fewer copies than the live nodes allow.
    UnderReplicated(usize),
    /// The control group has fewer live voters than the live nodes allow.
    MissingVote,
    /// The copies and the vote of a node count, but it cannot be reached.
    Unreached(NodeId),
}

impl ClusterHealth {
    /// The reason why a node blocks a rollout, if any. Partitions without a current copy on a live node do
    /// not count: waiting would not help them. Lack of memory still blocks, because the next stop would lose
    /// rows.
    pub fn holdup(&self, catalog: &Catalog, node: NodeId) -> Option<Holdup> {
        let is_up = |node: NodeId| self.node(node).is_up();
        let has_copy = |held: &&Configuration| {
            let is_missed = |member: &Member| !is_up(member.node.id) && held.needs_copy_of(member.node.id);
            held.in_sync.iter().chain(&held.eligible).any(|replica| is_up(replica.node))
                && !catalog.members().any(is_missed)
        };
        let partitions = || catalog.configurations().iter().filter(has_copy);
        let is_incomplete = |held: &&Configuration| {
            let is_meant = held.replica_at(node).is_some() || held.former_holder(node).is_some();
            is_meant && !held.protects_copy(node) && !held.in_sync.iter().any(|replica| replica.node == node)
        };
        let offers =
            catalog.configurations().iter().filter(|held| held.is_recovering && held.awaits_offer(node));
        let incomplete = partitions().filter(is_incomplete).count() + offers.count();
        let hosts = catalog.members().filter(|member| self.node(member.node.id) == NodeState::Up).count();
        let allowed = catalog.replicas_wanted().min(hosts);
        let copies = |held: &Configuration| held.in_sync.iter().filter(|replica| is_up(replica.node)).count();
        match (incomplete, partitions().filter(|held| copies(held) < allowed).count()) {
            (0, 0) if self.lacks_voter => Some(Holdup::MissingVote),
            (0, 0) => self.unreached.iter().copied().find(|node| is_up(*node)).map(Holdup::Unreached),
            (0, short) => Some(Holdup::UnderReplicated(short)),
            _ => Some(Holdup::Incomplete(incomplete)),
        }
    }
}
