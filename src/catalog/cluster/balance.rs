//! Rebalancing steps, and whether a draining node can be stopped.

use std::collections::BTreeSet;

use embergrid_base::{
    mutant::Mutant,
    topology::{Holders, Move, rebalance},
};
use embergrid_types::{Error, NodeId, PartitionId, Result};

use super::{
    configuration::{Configuration, Step},
    member::Member,
};
use crate::state::Catalog;

impl Catalog {
    /// The next steps towards an even spread of replicas and primaries over the nodes that are not draining.
    /// No replica is added to a node that is `crowded`, or to any node during a planned restart.
    pub fn moves(&self, crowded: &BTreeSet<NodeId>) -> Vec<(PartitionId, Move)> {
        let held: Vec<Option<Holders>> = self.configurations.iter().map(|held| self.holders(held)).collect();
        let staying = self.staying();
        let crowded = if self.restart.is_some() { &staying } else { crowded };
        let planned = rebalance(&staying, crowded, &self.zones(), self.replicas_wanted(), &held);

        let possible = planned.into_iter().filter_map(|(partition, planned)| {
            let held = self.configuration(partition)?;
            Some((partition, self.around_bad_links(held, planned, &staying, crowded)?))
        });
        possible.collect()
    }

    /// The move to make in place of a planned one, because the plan knows nothing of bad links (rule 106).
    fn around_bad_links(
        &self,
        held: &Configuration,
        planned: Move,
        staying: &BTreeSet<NodeId>,
        crowded: &BTreeSet<NodeId>,
    ) -> Option<Move> {
        let (Move::Add(target) | Move::HandOver(target)) = planned else { return Some(planned) };
        let primary = held.primary_node()?;

        if !self.is_cut(primary, target) {
            // With three copies on three nodes, only the node between the two ends of the link can keep all
            // in sync.
            let loses_copy = planned == Move::HandOver(target)
                && staying.contains(&primary)
                && staying.len() < self.replicas_wanted()
                && held.in_sync.iter().any(|replica| self.is_cut(target, replica.node));
            return (!loses_copy).then_some(planned);
        }

        // The drained primary cannot reach the target, so the partition goes there by way of a node that it
        // reaches.
        let reachable = || staying.iter().copied().filter(|node| !self.is_cut(primary, *node));
        if let Some(backup) =
            reachable().find(|node| held.in_sync.iter().any(|replica| replica.node == *node))
        {
            return Some(Move::HandOver(backup));
        }
        let holders = held.nodes();
        reachable().find(|node| !holders.contains(node) && !crowded.contains(node)).map(Move::Add)
    }

    /// Whether a draining node can be stopped without harm. It must be primary of no partition. And each
    /// partition that it holds must have enough in-sync replicas on nodes that stay: as many as a commit
    /// needs and, unless the cluster waits for its restart, as many as these nodes allow.
    pub fn is_safe_to_stop(&self, node: NodeId) -> bool {
        if !self.member(node).is_some_and(|member| member.draining) {
            return false;
        }
        let staying = self.staying();
        let needed = usize::from(self.min_in_sync);
        let enough = match self.is_restarting(node) {
            true if Mutant::RestartsBelowMinInSync.is_on() => 1,
            true => needed,
            false => self.replicas_wanted().min(staying.len()).max(needed),
        };
        let is_free = |held: &Configuration| {
            let is_held = held.in_sync.iter().chain(&held.eligible).any(|replica| replica.node == node);
            let left = held.in_sync.iter().filter(|replica| staying.contains(&replica.node)).count();
            let leads = [held.primary_node(), held.successor_node()].contains(&Some(node));
            !is_held || (!leads && left >= enough)
        };
        self.configurations.iter().all(is_free)
    }

    /// Refuses to drain the last node that could take over for others. Checked before the command is
    /// proposed, so that commands already in the log are applied unchanged.
    pub fn check_drain(&self, node: NodeId) -> Result<()> {
        let Some(member) = self.member(node).filter(|member| !member.draining) else { return Ok(()) };
        if self.staying().into_iter().any(|other| other != node) {
            return Ok(());
        }
        Err(Error::conflict(format!(
            "the node `{}` cannot be drained: every other node is down or drained, so none could take over",
            member.node.name
        ))
        .hint(
            "start another node first, or restart a drained one, which then takes its share again; to end the whole \
             cluster, stop its nodes",
        ))
    }

    /// Whether a node has been drained and stopped, and holds nothing.
    pub fn has_left(&self, member: &Member) -> bool {
        let is_held = |held: &Configuration| held.replica_at(member.node.id).is_some();
        let is_drained = member.draining && !self.is_restarting(member.node.id);
        !member.is_up() && is_drained && !self.configurations.iter().any(is_held)
    }

    /// The nodes that hold a partition. None if nothing can be moved now, because it takes no writes.
    fn holders(&self, held: &Configuration) -> Option<Holders> {
        let primary = held.primary_node().filter(|node| self.is_up(*node))?;
        if held.in_sync.len() < usize::from(self.min_in_sync) {
            return None;
        }
        Some(Holders {
            primary,
            in_sync: held.in_sync.iter().map(|replica| replica.node).collect(),
            learners: held.learners.iter().map(|learner| learner.node).collect(),
            successor: held.successor_node(),
        })
    }
}

impl Configuration {
    /// The configuration change that begins a move.
    pub(crate) fn step(&self, to: Move) -> Option<Step> {
        let join = |node| self.replica_at(node).map(|replica| replica.join);
        match to {
            Move::Add(node) => Some(Step::AddLearner { node }),
            Move::HandOver(node) => Some(Step::Appoint { join: join(node)? }),
            Move::Drop(node) => Some(Step::Retire { join: join(node)? }),
        }
    }

    /// Whether a move is in progress: a hand-over, or a replica in excess of the wanted number, which is
    /// being filled or yet to be dropped.
    pub(crate) fn is_moving(&self, wanted: usize) -> bool {
        self.successor.is_some() || self.in_sync.len() + self.learners.len() > wanted
    }
}
