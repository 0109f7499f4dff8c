//! The health of partitions as the catalog alone shows it, and the queries about nodes that placement needs:
//! which are up, which may get replicas, which cannot reach each other, and how loaded they are.
//!
//! A partition's *in-sync* replicas are those that have every committed entry. Two live nodes that cannot
//! reach each other have a *bad link*, and one of them is *drained*: its partitions move elsewhere.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::{
    mutant::Mutant,
    topology::{Loads, Zones},
};
use embergrid_types::NodeId;

use super::{configuration::Configuration, member::Member};
use crate::state::Catalog;

/// The health of a partition, as far as the control group knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Health {
    /// It has all its replicas.
    Healthy,
    /// It takes writes, but has fewer replicas than configured, although the cluster has nodes for more.
    UnderReplicated,
    /// It takes no writes until nodes come back: those with the rows are down, too few replicas are in sync,
    /// or the disk of one of them is full.
    Unavailable,
    /// All nodes that had the rows have restarted without them.
    Lost,
}

impl Health {
    /// Every health, from the best to the worst.
    pub const ALL: [Health; 4] =
        [Health::Healthy, Health::UnderReplicated, Health::Unavailable, Health::Lost];

    /// The name used in JSON and messages.
    pub fn name(self) -> &'static str {
        match self {
            Health::Healthy => "healthy",
            Health::UnderReplicated => "under_replicated",
            Health::Unavailable => "unavailable",
            Health::Lost => "lost",
        }
    }
}

impl Catalog {
    /// The health of a partition with this configuration, by the catalog alone. See
    /// [`ClusterHealth`](super::health::ClusterHealth) for the health that a node observes.
    pub fn health(&self, configuration: &Configuration) -> Health {
        let in_sync = configuration.in_sync.len();
        if configuration.is_lost() && !configuration.is_recovering {
            Health::Lost
        } else if in_sync < usize::from(self.min_in_sync) || !self.has_primary_up(configuration) {
            Health::Unavailable
        } else if in_sync < self.replicas_wanted().min(self.members.len()) {
            Health::UnderReplicated
        } else {
            Health::Healthy
        }
    }

    /// The number of replicas that a partition should have, with the primary.
    pub fn replicas_wanted(&self) -> usize {
        usize::from(self.backup_count) + 1
    }

    /// Whether a node is a member and up.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|member| member.is_up())
    }

    /// The nodes that are up.
    pub fn up(&self) -> BTreeSet<NodeId> {
        self.members.values().filter(|member| member.is_up()).map(|member| member.node.id).collect()
    }

    /// Whether a node is a member that may get replicas.
    pub fn stays(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(Member::stays)
    }

    /// The nodes that may get replicas.
    pub fn staying(&self) -> BTreeSet<NodeId> {
        let staying = self.members.values().filter(|member| member.stays());
        staying.map(|member| member.node.id).collect()
    }

    /// The names of these nodes, as a list for a message. A node that is no longer a member is named by its
    /// id.
    pub fn names(&self, nodes: &BTreeSet<NodeId>) -> String {
        let name = |node: &NodeId| match self.member(*node) {
            Some(member) => member.node.name.clone(),
            None => node.to_string(),
        };
        nodes.iter().map(name).collect::<Vec<_>>().join(", ")
    }

    /// Whether one of two nodes is drained because of a bad link to the other.
    pub(crate) fn is_cut(&self, one: NodeId, other: NodeId) -> bool {
        let is_cut_from =
            |node, peer| self.member(node).is_some_and(|member| member.cut_from.contains(&peer));
        (is_cut_from(one, other) || is_cut_from(other, one)) && !Mutant::FillsAcrossBadLink.is_on()
    }

    /// The peers of a node behind bad links, each with a live node that reaches both and so can relay their
    /// calls (protocol rule 106). The calls matter for as long as a drained node leads partitions, which it
    /// does until their rows are copied.
    pub fn relays(&self, node: NodeId) -> BTreeMap<NodeId, NodeId> {
        let mut relays = BTreeMap::new();
        for peer in self.members.keys().copied().filter(|peer| self.is_cut(node, *peer)) {
            let reaches_both = |third: &NodeId| {
                ![node, peer].contains(third) && !self.is_cut(*third, node) && !self.is_cut(*third, peer)
            };
            if let Some(relay) = self.up().into_iter().find(reaches_both) {
                relays.insert(peer, relay);
            }
        }
        relays
    }

    /// Whether a bad link keeps the primary of a partition from replicating to a node.
    pub(crate) fn is_cut_from_primary(&self, configuration: &Configuration, node: NodeId) -> bool {
        configuration.primary_node().is_some_and(|primary| self.is_cut(primary, node))
    }

    /// The zone in which a partition has several in-sync replicas, if there is one. A move that is under way
    /// may add one for a moment, which does not count.
    pub fn shared_zone(&self, configuration: &Configuration) -> Option<&str> {
        // Each surplus replica excuses one repeated zone.
        let mut surplus = configuration.in_sync.len().saturating_sub(self.replicas_wanted());
        let mut seen = BTreeSet::new();
        for replica in &configuration.in_sync {
            let Some(zone) = self.member(replica.node).and_then(|member| member.node.zone.as_deref()) else {
                continue;
            };
            if seen.insert(zone) {
                continue;
            }
            if surplus == 0 {
                return Some(zone);
            }
            surplus -= 1;
        }
        None
    }

    /// The zones of the members.
    pub fn zones(&self) -> Zones {
        Zones::new(self.members().filter_map(|member| Some((member.node.id, member.node.zone.as_deref()?))))
    }

    pub(crate) fn has_primary_up(&self, configuration: &Configuration) -> bool {
        configuration.primary_node().is_some_and(|node| self.is_up(node))
    }

    /// Counts the primaries and replicas on these nodes. Eligible replicas, which have left the in-sync set
    /// but lack nothing, do not count: they will either be removed or be admitted again.
    pub(crate) fn loads(&self, nodes: impl IntoIterator<Item = NodeId>) -> Loads {
        let mut loads = Loads::new(nodes, self.zones());
        for configuration in self.configurations.iter() {
            let Some(primary) = configuration.primary_node() else { continue };
            loads.add_primary(primary);
            for replica in configuration.in_sync.iter().chain(&configuration.learners) {
                if replica.node != primary {
                    loads.add_replica(primary, replica.node);
                }
            }
        }
        loads
    }
}
