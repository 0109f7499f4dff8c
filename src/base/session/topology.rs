//! The cluster's topology as a client knows it: its nodes, and the primary of each partition. Nodes send it
//! to the session, which routes its waiting operations again whenever it changes.

use embergrid_types::{NodeId, PlacementVersion};

use super::{
    link::{Link, LinkId},
    machine::{Session, State},
    operation::Operation,
};

/// The nodes of a cluster, and which of them is the primary of each partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// The cluster.
    pub cluster: u64,
    /// The version of the assignment of partitions to nodes that it shows; a higher one is newer.
    pub version: PlacementVersion,
    /// The nodes that serve clients.
    pub nodes: Vec<Node>,
    /// By partition: the primary's index in `nodes`; `None` without a primary.
    pub primaries: Vec<Option<u16>>,
}

/// A node and its client address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The node.
    pub id: NodeId,
    /// `host:port`.
    pub address: String,
}

impl Topology {
    /// The node with this id.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Whether two topologies differ in nothing but their version.
    fn is_same(&self, other: &Topology) -> bool {
        self.cluster == other.cluster && self.nodes == other.nodes && self.primaries == other.primaries
    }
}

impl<O: Operation> Session<O> {
    /// The latest topology.
    pub fn topology(&self) -> Option<&Topology> {
        self.topology.as_ref()
    }

    /// Whether the latest topology has a node.
    pub fn is_listed(&self, node: NodeId) -> bool {
        self.topology.as_ref().is_some_and(|topology| topology.node(node).is_some())
    }

    /// Handles a topology from any node. If it is newer and differs, operations that are not in flight are
    /// routed again. Returns whether it did.
    pub fn handle_topology(&mut self, topology: Topology, now_us: u64) -> bool {
        let is_ours = self.identity.is_some_and(|identity| identity.cluster == topology.cluster);
        let is_newer = self.topology.as_ref().is_none_or(|before| before.version < topology.version);
        if !is_ours || !is_newer || topology.primaries.is_empty() {
            return false;
        }

        let is_changed = self.topology.as_ref().is_none_or(|before| !before.is_same(&topology));
        let links: Vec<LinkId> = topology.nodes.iter().map(|node| self.link_to(node.id)).collect();
        let link = |node: &Option<u16>| node.and_then(|node| links.get(usize::from(node)).copied());
        self.primaries = topology.primaries.iter().map(link).collect();
        self.topology = Some(topology);

        if is_changed {
            self.reroute();
            self.mark_superseded(now_us);
        }
        is_changed
    }

    /// Routes operations again by the new topology: those that are queued, and those that wait for a retry
    /// because no primary served them. Removes the links (connections) to nodes that have left.
    fn reroute(&mut self) {
        let mut tags = self.drain_queues();

        let is_gone = |link: &Link| !link.is_open && !self.is_listed(link.node);
        let gone: Vec<usize> =
            self.links.iter().filter(|(_, link)| is_gone(link)).map(|(at, _)| at).collect();
        for at in gone {
            self.links.remove(at);
        }

        let misrouted =
            self.tags(|unanswered| matches!(unanswered.state, State::Delayed { is_misrouted: true, .. }));
        for tag in &misrouted {
            if let Some(unanswered) = self.unanswered.get_mut(*tag as usize) {
                unanswered.retries = 0;
            }
        }

        tags.extend(misrouted);
        self.enqueue(&tags);
    }

    /// Notes the time on each link that owes replies for a partition which has another primary now. If such a
    /// link stays silent, a timer disconnects it.
    fn mark_superseded(&mut self, now_us: u64) {
        let superseded: Vec<LinkId> = self.superseded().collect();
        for link in superseded {
            if let Some(link) = self.links.get_mut(link.0) {
                link.superseded_since_us.get_or_insert(now_us);
            }
        }
    }
}
