//! The topology stream, which tells a client the node that leads each partition: at once, and again after
//! every change. With it, an SDK sends each operation straight to its primary.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_catalog::{Action, Catalog};
use embergrid_client::wire::v1;
use embergrid_types::{NodeId, Result};
use futures_util::stream::{BoxStream, try_unfold};
use tokio::sync::watch;

use crate::{access::Caller, service::Service, stream};

impl Service {
    /// Streams the topology until the caller's token is revoked or the node shuts down. A slow reader gets
    /// the latest topology, not every change.
    pub fn watch_topology(&self, caller: &Caller) -> Result<BoxStream<'static, Result<v1::Topology>>> {
        caller.check("Grid/WatchTopology", Action::Connect)?;
        let published = Published { catalog: self.grid.follow(), last: v1::Topology::default() };
        Ok(stream::until(try_unfold(published, Published::next), caller.clone().ended()))
    }
}

/// The topology last sent to a client, and the source of the next one.
struct Published {
    catalog: watch::Receiver<Arc<Catalog>>,
    last: v1::Topology,
}

impl Published {
    async fn next(mut self) -> Result<Option<(v1::Topology, Published)>> {
        loop {
            let next = topology(&self.catalog.borrow_and_update());
            // A new version alone is not worth a message.
            self.last.version = next.version;
            if next != self.last {
                self.last = next.clone();
                return Ok(Some((next, self)));
            }

            if self.catalog.changed().await.is_err() {
                return Ok(None);
            }
        }
    }
}

/// The nodes that are up, and those that lead partitions, up or not.
fn topology(catalog: &Catalog) -> v1::Topology {
    let primaries: Vec<Option<NodeId>> =
        catalog.configurations().iter().map(|held| held.primary_node()).collect();
    let leading: BTreeSet<NodeId> = primaries.iter().flatten().copied().collect();
    let named = catalog.members().filter(|member| member.is_up() || leading.contains(&member.node.id));
    let nodes: Vec<v1::TopologyNode> = named
        .map(|member| v1::TopologyNode { id: member.node.id.0, address: member.node.address.clone() })
        .collect();

    // A primary is given as the index of its node plus one, and 0 means none. Members are sorted by id.
    let place = |node: NodeId| nodes.binary_search_by_key(&node.0, |node| node.id).ok();
    let number = |at: usize| u32::try_from(at + 1).unwrap_or(0);
    let primaries = primaries.into_iter().map(|node| node.and_then(place).map_or(0, number)).collect();
    v1::Topology { cluster: catalog.cluster, version: catalog.placement.0, nodes, primaries }
}

#[cfg(test)]
mod tests {
    use embergrid_catalog::{Command, Founding, Node};
    use embergrid_types::Incarnation;

    use super::*;

    fn node(id: u64) -> Node {
        let address = |port: u16| format!("10.0.0.{id}:{port}");
        Node {
            id: NodeId(id),
            name: format!("n{id}"),
            address: address(7700),
            peer_address: address(7701),
            ..Node::default()
        }
    }

    #[test]
    fn primaries_are_given_by_the_index_of_their_node() {
        let mut catalog = Catalog::default();
        let founding = Founding { others: vec![node(5), node(2)], ..Founding::alone(9, 7, node(8)) };
        catalog.apply(&Command::Found(founding)).expect("a cluster");
        let told = topology(&catalog);
        assert_eq!((told.cluster, told.version), (9, catalog.placement.0));
        let nodes: Vec<(u64, &str)> =
            told.nodes.iter().map(|node| (node.id, node.address.as_str())).collect();
        assert_eq!(nodes, [(2, "10.0.0.2:7700"), (5, "10.0.0.5:7700"), (8, "10.0.0.8:7700")]);
        let by_place: Vec<Option<NodeId>> = told
            .primaries
            .iter()
            .map(|place| told.nodes.get((*place as usize).checked_sub(1)?).map(|node| NodeId(node.id)))
            .collect();
        let primaries: Vec<Option<NodeId>> =
            catalog.configurations().iter().map(|held| held.primary_node()).collect();
        assert_eq!(by_place, primaries);
    }

    #[test]
    fn a_node_that_is_down_is_listed_only_while_it_leads_a_partition() {
        let mut catalog = Catalog::default();
        let alone = Founding { backup_count: 0, ..Founding::alone(9, 3, node(8)) };
        catalog.apply(&Command::Found(Founding { others: vec![node(5)], ..alone })).expect("a cluster");
        let fail = |node| Command::FailNode { node: NodeId(node), incarnation: Incarnation(1) };
        catalog.apply(&fail(5)).expect("it was up");
        let leads = |catalog: &Catalog| {
            catalog.configurations().iter().any(|held| held.primary_node() == Some(NodeId(5)))
        };
        assert!(leads(&catalog), "nobody else has its rows");
        assert_eq!(topology(&catalog).nodes.len(), 2);
        catalog.apply(&Command::ResetLost { unavailable: true }).expect("an operator may");
        assert!(!leads(&catalog));
        assert_eq!(topology(&catalog).nodes.iter().map(|node| node.id).collect::<Vec<_>>(), [8]);
    }
}
