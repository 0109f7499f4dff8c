//! The table of all known peers, and of the tasks that keep them connected.
//!
//! A peer is *listed* if it is a member of the cluster. It is then dialled on all lanes (classes of traffic).
//! An unlisted peer was found through a seed (a configured address), or has dialled this node. It is dialled
//! only on the control lane, and forgotten once it is unreachable.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use embergrid_types::NodeId;
use parking_lot::RwLock;
use tokio::task::AbortHandle;

use super::{lane::Lane, remote::Remote, shared::Shared};

/// The maximum number of non-members that are dialled. Each of them has proved that it knows the cluster's
/// secret.
const MAX_UNLISTED: usize = 64;

/// The connections of each peer: to members on all lanes, to others on the control lane alone.
#[derive(Default)]
pub(super) struct Remotes(RwLock<BTreeMap<NodeId, Entry>>);

struct Entry {
    remote: Arc<Remote>,
    /// The address in the member list; `None` if the peer is not a member.
    listed: Option<String>,
    tasks: [Option<AbortHandle>; Lane::ALL.len()],
}

impl Entry {
    fn new(node: NodeId, address: &str) -> Self {
        Entry {
            remote: Arc::new(Remote::new(node, address.to_owned())),
            listed: None,
            tasks: [const { None }; 3],
        }
    }

    /// Starts the task that keeps a lane connected, unless it runs already.
    fn connect(&mut self, shared: &Arc<Shared>, lane: Lane) {
        let task = &mut self.tasks[lane as usize];
        if task.is_none() {
            *task = shared.spawn(Arc::clone(&self.remote).maintain(Arc::clone(shared), lane));
        }
    }

    /// Stops dialling a lane, and closes its connection unless the peer has dialled that.
    fn disconnect(&mut self, lane: Lane) {
        if let Some(task) = self.tasks[lane as usize].take() {
            task.abort();
        }
    }
}

impl Remotes {
    /// The connections to a peer, if it is known.
    #[inline]
    pub(super) fn find(&self, node: NodeId) -> Option<Arc<Remote>> {
        self.0.read().get(&node).map(|entry| Arc::clone(&entry.remote))
    }

    /// Whether this node keeps a lane to a peer connected.
    pub(super) fn dials(&self, node: NodeId, lane: Lane) -> bool {
        self.0.read().get(&node).is_some_and(|entry| entry.tasks[lane as usize].is_some())
    }

    /// Updates the address of a peer that is known to be up. Starts dialling it if it is new.
    pub(super) fn discover(&self, shared: &Arc<Shared>, node: NodeId, address: &str, at: SocketAddr) {
        if let Some(remote) = self.find(node) {
            return remote.set_address(address, Some(at));
        }

        let mut entries = self.0.write();
        let unlisted = entries.values().filter(|entry| entry.listed.is_none()).count();
        if node != shared.me() && unlisted < MAX_UNLISTED {
            let entry = entries.entry(node).or_insert_with(|| Entry::new(node, address));
            entry.remote.set_address(address, Some(at));
            entry.connect(shared, Lane::Control);
        }
    }

    /// Sets the member list. Members are dialled indefinitely, on all lanes.
    pub(super) fn list(&self, shared: &Arc<Shared>, members: &BTreeMap<NodeId, String>) {
        let mut entries = self.0.write();
        for (node, address) in members.iter().filter(|(node, _)| **node != shared.me()) {
            let entry = entries.entry(*node).or_insert_with(|| Entry::new(*node, address));
            // A peer announces a new address before the list has it. So an unchanged entry must not overwrite
            // the address.
            if entry.listed.as_ref() != Some(address) {
                entry.remote.set_address(address, None);
                entry.listed = Some(address.clone());
            }
            for lane in Lane::ALL {
                entry.connect(shared, lane);
            }
        }

        // Peers that are not members keep only their control lane.
        for (_, entry) in entries.iter_mut().filter(|(node, _)| !members.contains_key(node)) {
            entry.listed = None;
            entry.disconnect(Lane::Data);
            entry.disconnect(Lane::Bulk);
        }
    }

    /// Removes a peer unless it is a member. Returns whether it did.
    pub(super) fn forget(&self, node: NodeId) -> bool {
        let mut entries = self.0.write();
        match entries.get(&node) {
            Some(entry) if entry.listed.is_some() => false,
            _ => {
                entries.remove(&node);
                true
            }
        }
    }
}
