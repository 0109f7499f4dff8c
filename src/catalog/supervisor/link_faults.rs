//! Drains nodes (moves their partitions elsewhere) so that the others are fully connected (protocol rule
//! 106).
//!
//! A *bad link* is the network between two live nodes that do not reach each other, so that no partition can
//! replicate between them. One end of every bad link has to give up its partitions. In the graph of the bad
//! links, such a set of nodes is a *vertex cover*, and the leader looks for the cheapest one. It then
//! approaches that set one command at a time: first the nodes return that are no longer in it, and then the
//! missing ones are drained.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::mutant::Mutant;
use embergrid_types::NodeId;

use super::{LeaderEnv, NetworkLink};
use crate::{cluster::member::Member, command::Command};

/// The interval at which the leader chooses the nodes to drain.
const CHECK_INTERVAL_US: u64 = 200_000;
/// The search for a minimum vertex cover takes exponential time. After so many steps, the best one so far is
/// used.
const MAX_SEARCH_STEPS: u32 = 1_024;

/// The leader's timers for link faults.
#[derive(Debug, Default)]
pub(super) struct LinkFaults {
    next_check_us: u64,
    next_drain_us: u64,
}

impl LinkFaults {
    /// The command that is due for the links of some node.
    pub(super) fn due(&mut self, env: &LeaderEnv<'_>) -> Option<Command> {
        // A leader that is about to be replaced sees only a part of the cluster, and leaves the choice to its
        // successor.
        if env.now_us < self.next_check_us || env.avoids_leading || Mutant::IgnoresBadLinks.is_on() {
            return None;
        }
        self.next_check_us = env.now_us.saturating_add(CHECK_INTERVAL_US);

        // Nodes that the leader does not hear have failed, and so have left their partitions already.
        let is_heard = |member: &&Member| {
            env.present.contains(&member.node.id) || env.detector.is_heard(env.now_us, member)
        };
        let members: Vec<&Member> = env.placement.catalog().members().filter(is_heard).collect();
        let nodes: BTreeSet<NodeId> = members.iter().map(|member| member.node.id).collect();
        let links: Vec<NetworkLink> =
            env.links.bad().filter(|link| link.ends().iter().all(|end| nodes.contains(end))).collect();
        let chosen = choose(env, &members, &links);

        // First the nodes that are drained already: let one return, or update the peers that it cannot reach.
        for member in members.iter().filter(|member| member.has_link_fault()) {
            let node = member.node.id;
            let peers = peers_of(node, &links);
            let must_stay_drained = match &chosen {
                Some(chosen) => chosen.contains(&node),
                None => !peers.is_empty(),
            };
            if !must_stay_drained && may_return(env, member) {
                return Some(set_link_fault(member, BTreeSet::new()));
            }
            if must_stay_drained && peers != member.cut_from {
                return Some(set_link_fault(member, peers));
            }
        }

        // Then drain one more of the chosen nodes.
        let chosen = chosen?;
        let next =
            members.iter().find(|member| chosen.contains(&member.node.id) && !member.has_link_fault())?;
        let drained = members.iter().filter(|member| member.has_link_fault()).count();
        if env.now_us < self.next_drain_us || drained >= max_drained(&members) {
            return None;
        }

        self.next_drain_us = env.now_us.saturating_add(env.settings.link_fault_us);
        Some(set_link_fault(next, peers_of(next.node.id, &links)))
    }
}

fn set_link_fault(member: &Member, cut_from: BTreeSet<NodeId>) -> Command {
    Command::SetLinkFault { node: member.node.id, incarnation: member.incarnation, cut_from }
}

/// Whether a drained node has shown that its links work. A *suspect* link is down, but not yet for long
/// enough to be bad. It counts too, because the history of a node's links expires while the node is down.
fn may_return(env: &LeaderEnv<'_>, member: &Member) -> bool {
    env.detector.is_steady(env.now_us, member) && !env.links.has_suspect_link(member.node.id)
}

/// The most nodes that can be drained while a majority of them remains.
fn max_drained(members: &[&Member]) -> usize {
    members.len().saturating_sub(1) / 2
}

/// The nodes at the other end of the links of `node`.
fn peers_of(node: NodeId, links: &[NetworkLink]) -> BTreeSet<NodeId> {
    links.iter().filter_map(|link| link.peer_of(node)).collect()
}

/// The nodes that should be drained, which never include the leader. None if no fully connected majority
/// would remain.
fn choose(env: &LeaderEnv<'_>, members: &[&Member], links: &[NetworkLink]) -> Option<BTreeSet<NodeId>> {
    if links.is_empty() {
        return Some(BTreeSet::new());
    }

    let mut costs = BTreeMap::new();
    for member in members.iter().filter(|member| member.node.id != env.me) {
        let configurations = env.placement.catalog().configurations().iter();
        let cost = Cost {
            usable_nodes: usize::from(!member.draining && !member.has_disk_fault),
            nodes: 1,
            new_drains: usize::from(!member.has_link_fault()),
            replicas: configurations
                .filter(|configuration| configuration.replica_at(member.node.id).is_some())
                .count(),
        };
        costs.insert(member.node.id, cost);
    }

    let mut search = CoverSearch { costs, max_nodes: max_drained(members), steps: 0, best: None };
    search.extend(&BTreeSet::new(), links);
    search.best.map(|(_, cover)| cover)
}

/// The cost of draining some nodes. The fields are compared in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    /// The nodes that could hold replicas otherwise. One that an operator drains anyway is no loss.
    usable_nodes: usize,
    nodes: usize,
    /// The nodes that are not drained yet. This keeps the choice stable.
    new_drains: usize,
    /// The replicas that would have to move.
    replicas: usize,
}

/// A branch-and-bound search for the cheapest vertex cover.
struct CoverSearch {
    /// The nodes that may be drained.
    costs: BTreeMap<NodeId, Cost>,
    max_nodes: usize,
    steps: u32,
    best: Option<(Cost, BTreeSet<NodeId>)>,
}

impl CoverSearch {
    /// Tries the covers of `links` that include the nodes `taken`.
    fn extend(&mut self, taken: &BTreeSet<NodeId>, links: &[NetworkLink]) {
        self.steps += 1;
        if self.steps > MAX_SEARCH_STEPS || taken.len() > self.max_nodes {
            return;
        }
        let Some(cost) = self.cost(taken) else { return };
        if self.best.as_ref().is_some_and(|(best, _)| *best <= cost) {
            return;
        }

        let is_open = |link: &NetworkLink| !link.ends().iter().any(|end| taken.contains(end));
        let open: Vec<NetworkLink> = links.iter().copied().filter(is_open).collect();
        let Some(node) = most_linked(&open) else {
            self.best = Some((cost, taken.clone()));
            return;
        };

        // A cover has either this node or all its peers.
        self.extend(&(taken | &BTreeSet::from([node])), &open);
        self.extend(&(taken | &peers_of(node, &open)), &open);
    }

    /// The cost of draining these nodes; none if one of them must stay.
    fn cost(&self, nodes: &BTreeSet<NodeId>) -> Option<Cost> {
        let mut sum = Cost::default();
        for node in nodes {
            let cost = self.costs.get(node)?;
            sum.usable_nodes += cost.usable_nodes;
            sum.nodes += cost.nodes;
            sum.new_drains += cost.new_drains;
            sum.replicas += cost.replicas;
        }
        Some(sum)
    }
}

/// The node that is at one end of the most links.
fn most_linked(links: &[NetworkLink]) -> Option<NodeId> {
    let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
    for end in links.iter().flat_map(|link| link.ends()) {
        *counts.entry(end).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(node, _)| node)
}
