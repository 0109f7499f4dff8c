//! The startup check, which paces a rolling restart or upgrade of the nodes.
//!
//! An orchestrator stops the next node as soon as the last one reports that it has started. A node therefore
//! reports that only when the cluster has regained its redundancy: its replicas are in sync again, and the
//! control group has all its voters. Until then, a [`Holdup`] says what is missing.

use embergrid_types::NodeId;

use super::{
    configuration::Configuration,
    health::{ClusterHealth, NodeState},
    member::Member,
};
use crate::state::Catalog;

/// The reason why a started node blocks a rolling restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holdup {
    /// The number of its replicas that are incomplete.
    Incomplete(usize),
    /// The number of partitions with fewer copies than the live nodes allow.
    UnderReplicated(usize),
    /// The control group has fewer live voters than the live nodes allow.
    MissingVote,
    /// This node cannot be reached, although its copies and its vote were counted. It may have just failed.
    Unreached(NodeId),
}

impl ClusterHealth {
    /// The reason why a node blocks a rolling restart, if any. Partitions without a current copy on a live
    /// node do not count: waiting would not help them. A copy that is missing for lack of memory does count,
    /// because the next stop would lose rows.
    pub fn holdup(&self, catalog: &Catalog, node: NodeId) -> Option<Holdup> {
        let is_up = |node: NodeId| self.node(node).is_up();
        let hosts = catalog.members().filter(|member| self.node(member.node.id) == NodeState::Up).count();
        let possible_copies = catalog.replicas_wanted().min(hosts);

        let mut incomplete = 0;
        let mut under_replicated = 0;
        for configuration in catalog.configurations() {
            // A recovery waits for the node to report the copy on its disk.
            if configuration.is_recovering && configuration.awaits_offer(node) {
                incomplete += 1;
            }
            if !self.has_live_copy(catalog, configuration) {
                continue;
            }

            if is_catching_up(configuration, node) {
                incomplete += 1;
            }
            let live_copies = configuration.in_sync.iter().filter(|replica| is_up(replica.node)).count();
            if live_copies < possible_copies {
                under_replicated += 1;
            }
        }

        if incomplete > 0 {
            Some(Holdup::Incomplete(incomplete))
        } else if under_replicated > 0 {
            Some(Holdup::UnderReplicated(under_replicated))
        } else if self.lacks_voter {
            Some(Holdup::MissingVote)
        } else {
            self.unreached.iter().copied().find(|node| is_up(*node)).map(Holdup::Unreached)
        }
    }

    /// Whether a live node has a current copy of the partition, and its primary waits for no copy on a node
    /// that is down.
    fn has_live_copy(&self, catalog: &Catalog, configuration: &Configuration) -> bool {
        let is_up = |node: NodeId| self.node(node).is_up();
        let is_missed =
            |member: &Member| !is_up(member.node.id) && configuration.needs_copy_of(member.node.id);

        let mut current = configuration.in_sync.iter().chain(&configuration.eligible);
        current.any(|replica| is_up(replica.node)) && !catalog.members().any(is_missed)
    }
}

/// Whether a node has or had a replica of the partition, and is yet to join the in-sync set. A copy that may
/// have diverged is not overwritten, so it does not count.
fn is_catching_up(configuration: &Configuration, node: NodeId) -> bool {
    let has_copy = configuration.replica_at(node).is_some() || configuration.former_holder(node).is_some();
    let is_in_sync = configuration.in_sync.iter().any(|replica| replica.node == node);
    has_copy && !configuration.protects_copy(node) && !is_in_sync
}
