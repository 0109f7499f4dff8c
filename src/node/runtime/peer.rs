//! Passes the replication messages from other nodes to the workers that own their partitions.

use std::sync::Arc;

use embergrid_core::worker::{Input, PeerMessage};
use embergrid_net::{Lane, Net, Peer};
use embergrid_types::NodeId;

use super::shared::Shared;

/// Registers the handlers for replication, and for *fills*, which copy a partition to a new replica.
pub(super) fn listen(shared: &Arc<Shared>, net: &Net) {
    for lane in [Lane::Data, Lane::Bulk] {
        let shared = Arc::downgrade(shared);
        net.receive(lane, move |from: Peer, message| {
            if let Some(shared) = shared.upgrade() {
                deliver(&shared, from.node, message);
            }
        });
    }
}

/// Routes a message to its workers. The sender is not checked here: each partition does that itself, by the
/// unique id that a replica gets when it joins.
pub(super) fn deliver(shared: &Shared, from: NodeId, message: PeerMessage) {
    message.route(shared.status.len(), |worker, part| shared.post_to(worker, Input::Peer(from, part)));
}
