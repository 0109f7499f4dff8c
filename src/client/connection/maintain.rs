//! Keeps a connection's streams to the nodes open.
//!
//! Each node of the *topology* (the cluster's nodes, and the primary of each partition) has a task that opens
//! a stream to it, and opens another with backoff when that breaks. While no node is connected, the known
//! addresses may all be outdated, so a *discovery* task starts over from the addresses that the user gave.

use std::{sync::Arc, time::Duration};

use embergrid_base::session::{Node, Topology};
use embergrid_types::{Backoff, Error, NodeId, PlacementVersion, Result};
use tokio::{task::JoinSet, time::Instant};

use super::{
    Shared,
    stream::{OpenStream, open_stream},
};
use crate::{
    channel::{self, Channel},
    discovery::{Found, connect_any},
    wire::v1,
};

/// Delays between attempts to open a stream.
const RECONNECT: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));
/// A stream that lasts longer than this resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(1);
/// The delay before a node is asked for the topology again, after the previous request ended.
const WATCH_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Keeps a stream to a node open until the node has left the cluster, or the connection is closed.
pub(super) async fn maintain_stream(shared: Arc<Shared>, node: NodeId, mut first: Option<OpenStream>) {
    let mut backoff = RECONNECT;
    loop {
        let begun = Instant::now();
        let is_connected = first.is_none() && shared.state.lock().session.is_connected_to(node);
        match first.take() {
            Some(stream) => run(&shared, stream).await,
            // Discovery has opened a stream to this node, and runs it in another task. Check again later.
            None if is_connected => tokio::time::sleep(STABLE_AFTER).await,
            None => match reconnect(&shared, node).await {
                Ok(stream) => run(&shared, stream).await,
                Err(outage) => shared.state.lock().session.handle_connect_error(outage),
            },
        }

        if begun.elapsed() > STABLE_AFTER {
            backoff.reset();
        } else {
            tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).await;
        }

        let mut state = shared.state.lock();
        if state.is_closed || !state.session.is_listed(node) {
            state.maintained.remove(&node);
            return;
        }
    }
}

/// Opens a stream to a node: at the address where discovery reached it, or at the one that it advertises.
async fn reconnect(shared: &Arc<Shared>, node: NodeId) -> Result<OpenStream> {
    let addresses = {
        let state = shared.state.lock();
        let advertised = state.session.topology().and_then(|topology| topology.node(node));
        let mut addresses = Vec::from_iter(state.reached_at.get(&node).cloned());
        addresses.extend(advertised.map(|node| node.address.clone()));
        addresses.dedup();
        addresses
    };

    let mut outage = Error::unavailable(format!("no address of node {node} is known"));
    for address in addresses {
        let opened = async {
            let channel = channel::connect(&address, &shared.options).await?;
            open_stream(shared, &address, channel, Some(node)).await
        };
        match opened.await {
            Ok(stream) => return Ok(stream),
            Err(error) => outage = Error::more_telling(Some(outage), error),
        }
    }
    Err(outage)
}

/// Discovery: looks for any node at the user's addresses, while no node is connected.
pub(super) async fn discover(shared: Arc<Shared>) {
    let mut backoff = RECONNECT;
    loop {
        {
            let mut state = shared.state.lock();
            if state.is_closed || !state.session.is_disconnected() {
                state.is_discovering = false;
                return;
            }
        }

        match open_any(&shared).await {
            Ok(stream) => {
                attach(&shared, stream);
                shared.state.lock().is_discovering = false;
                return;
            }
            Err(outage) => shared.state.lock().session.handle_connect_error(outage),
        }
        tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).await;
    }
}

/// Opens a stream to the first node that answers at the user's addresses.
pub(super) async fn open_any(shared: &Arc<Shared>) -> Result<OpenStream> {
    let Found { address, channel } = connect_any(&shared.options.addresses, &shared.options).await?;
    open_stream(shared, &address, channel, None).await
}

/// Runs a stream that discovery opened, in a task of its own.
pub(super) fn attach(shared: &Arc<Shared>, stream: OpenStream) {
    let node = stream.node;
    if shared.state.lock().maintained.insert(node) {
        tokio::spawn(maintain_stream(shared.clone(), node, Some(stream)));
    } else {
        // The node's own task opens the next stream.
        let shared = shared.clone();
        tokio::spawn(async move { run(&shared, stream).await });
    }
}

/// Runs a stream until it breaks.
async fn run(shared: &Arc<Shared>, stream: OpenStream) {
    let link = stream.link;
    let number = stream.number;
    // Watch the topology at every node, because a node that has stopped cannot report that it was replaced.
    // Dropping the set ends the watch together with the stream.
    let mut watching = JoinSet::new();
    watching.spawn(watch_topology(shared.clone(), stream.channel.clone()));

    let outage = stream.read(shared).await;
    shared.disconnect(link, number, shared.options.stream_error(outage));
}

/// Forwards a node's topology updates to the session.
async fn watch_topology(shared: Arc<Shared>, channel: Channel) {
    loop {
        let request = v1::WatchTopologyRequest {};
        if let Ok(published) = channel::grid(channel.clone()).watch_topology(request).await {
            let mut published = published.into_inner();
            while let Ok(Some(wire)) = published.message().await {
                let Some(topology) = topology(wire) else { continue };
                let mut state = shared.state.lock();
                state.session.handle_topology(topology, shared.now_us());
                shared.finish(state, &mut Vec::new(), &mut Vec::new());
            }
        }
        tokio::time::sleep(WATCH_AGAIN_AFTER).await;
    }
}

/// Decodes a topology; `None` if it has more nodes or partitions than a cluster can have.
fn topology(wire: v1::Topology) -> Option<Topology> {
    if wire.nodes.len() > usize::from(u16::MAX) || wire.primaries.len() > usize::from(u16::MAX) {
        return None;
    }

    let node = |node: v1::TopologyNode| Node { id: NodeId(node.id), address: node.address };
    // On the wire, a primary is its position among the nodes counted from 1, and 0 means none.
    let primary = |place: u32| place.checked_sub(1).and_then(|index| u16::try_from(index).ok());
    Some(Topology {
        cluster: wire.cluster,
        version: PlacementVersion(wire.version),
        nodes: wire.nodes.into_iter().map(node).collect(),
        primaries: wire.primaries.into_iter().map(primary).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_topology_can_be_decoded() {
        let nodes = vec![v1::TopologyNode { id: 7, address: "a:1".into() }];
        let wire = v1::Topology { cluster: 1, version: 2, nodes, primaries: vec![1, 0, u32::MAX, 9] };
        let decoded = topology(wire.clone()).unwrap();
        assert_eq!((decoded.cluster, decoded.version), (1, PlacementVersion(2)));
        assert_eq!(decoded.nodes, [Node { id: NodeId(7), address: "a:1".into() }]);
        assert_eq!(decoded.primaries, [Some(0), None, None, Some(8)]);
        assert_eq!(topology(v1::Topology { primaries: vec![1; 1 << 16], ..wire }), None);
    }
}
