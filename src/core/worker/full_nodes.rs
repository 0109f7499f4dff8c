//! Room for more rows: the cores of a worker are told which nodes have none.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Effect, Worker};
use crate::{catalog::WhenFull, partition};
use embergrid_base::types::{NodeId, Now};

/// The nodes that have no room for more rows.
#[derive(Debug, Default)]
pub(super) struct FullNodes {
    /// The limit that this worker's rows have reached; this node is one of them then.
    reached: Option<u64>,
    /// What the cores were told last.
    nodes: Arc<BTreeMap<NodeId, WhenFull>>,
    /// Those whose disks are full.
    pub(super) disks: Arc<BTreeSet<NodeId>>,
}

impl FullNodes {
    /// All of them, this one included.
    pub(super) fn nodes(&self) -> &Arc<BTreeMap<NodeId, WhenFull>> {
        &self.nodes
    }
}

impl Worker {
    /// Takes the limit of this worker's rows. What was written since memory was measured counts, so it does not matter how
    /// fast rows come. A limit that was reached stays so until another is measured: evictions, which free what writes add, would
    /// have all replicas told twice a tick.
    pub(super) fn limit_rows(&mut self, now: Now, bytes: u64, effects: &mut Vec<Effect>) {
        let reached = Some(bytes).filter(|_| self.rows.total() >= bytes || self.full.reached == Some(bytes));
        let before = std::mem::replace(&mut self.full.reached, reached);
        if before.is_some() != reached.is_some() {
            self.tell_full(now, self.full.nodes.keys().copied().collect(), effects);
        }
    }

    /// Tells the cores which nodes have no room. Whether this one has, the worker knows best.
    pub(super) fn tell_full(&mut self, now: Now, mut nodes: BTreeSet<NodeId>, effects: &mut Vec<Effect>) {
        match self.full.reached.is_some() {
            true => nodes.insert(self.setup.me),
            false => nodes.remove(&self.setup.me),
        };
        self.balances.keep(&nodes);
        self.evict_for_full_nodes(now, effects);
    }

    /// Evicts for the full nodes, and tells the cores if that changes which of them take writes.
    pub(super) fn evict_for_full_nodes(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.pay_debts(now, effects);
        if !self.balances.policies().eq(self.full.nodes.iter().map(|(node, policy)| (*node, *policy))) {
            let nodes: Arc<BTreeMap<_, _>> = Arc::new(self.balances.policies().collect());
            self.full.nodes = nodes.clone();
            self.tell_all(now, || partition::Input::Full(nodes.clone()), effects);
        }
    }
}
