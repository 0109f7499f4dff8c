//! What a node tells its clients of where the primaries are (`server::topology`).

use std::collections::BTreeSet;

use embergrid_base::session::{Node, Topology};
use embergrid_catalog::Catalog;
use embergrid_types::NodeId;

/// The nodes that are heard, and those that are primaries whether heard or not.
pub(crate) fn places(catalog: &Catalog) -> Topology {
    let primaries: Vec<Option<NodeId>> =
        catalog.configurations().iter().map(|held| held.primary_node()).collect();
    let leading: BTreeSet<NodeId> = primaries.iter().flatten().copied().collect();
    let named = catalog.members().filter(|member| member.is_up() || leading.contains(&member.node.id));
    let node = |node: &embergrid_catalog::Node| Node { id: node.id, address: node.address.clone() };
    let nodes: Vec<Node> = named.map(|member| node(&member.node)).collect();
    let place = |id: NodeId| nodes.iter().position(|node| node.id == id).map(|at| at as u16);
    let primaries = primaries.into_iter().map(|node| node.and_then(place)).collect();
    Topology { cluster: catalog.cluster, version: catalog.placement, nodes, primaries }
}

/// Whether there is news in what follows, whatever the versions.
pub(crate) fn is_news(next: &Topology, last: &Topology) -> bool {
    next.cluster != last.cluster || next.nodes != last.nodes || next.primaries != last.primaries
}
