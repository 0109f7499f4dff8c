//! Tracks the nodes that have reached their memory limit, and tells the worker's cores.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_base::row::schema_file::WhenFull;
use embergrid_catalog::Configuration;
use embergrid_types::{NodeId, Now, PartitionId};

use super::{Effect, Worker};
use crate::partition;

/// The nodes that have reached their memory limit.
#[derive(Debug, Default)]
pub(super) struct FullNodes {
    /// The limit that this worker's rows have reached; this node is one of them then.
    reached: Option<u64>,
    /// The set that was last sent to the cores.
    nodes: Arc<BTreeMap<NodeId, WhenFull>>,
    /// Whether the cores were last told of any partition on a node that refuses writes.
    has_partitions: bool,
    /// Nodes with a full disk.
    pub(super) disks: Arc<BTreeSet<NodeId>>,
    /// The idempotency keys that this node has memory for.
    pub(super) keys: partition::KeyLimit,
}

impl FullNodes {
    /// All of them, this one included.
    pub(super) fn nodes(&self) -> &Arc<BTreeMap<NodeId, WhenFull>> {
        &self.nodes
    }
}

impl Worker {
    /// Sets the limit of this worker's rows. Rows written since memory was measured count against it, so it
    /// holds at any write rate. Once reached, it stays reached until another limit is measured: otherwise
    /// evictions, which free what writes add, would notify all replicas twice a tick.
    pub(super) fn limit_rows(&mut self, now: Now, bytes: u64, effects: &mut Vec<Effect>) {
        let reached = Some(bytes).filter(|_| self.rows.total() >= bytes || self.full.reached == Some(bytes));
        let before = std::mem::replace(&mut self.full.reached, reached);
        if before.is_some() != reached.is_some() {
            self.tell_full(now, self.full.nodes.keys().copied().collect(), effects);
        }
    }

    /// Tells the cores which nodes are full. For this node, the worker's own row limit decides.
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
            self.tell_full_partitions(now, effects);
        }
    }

    /// Tells the cores which partitions are kept by a node that refuses writes.
    pub(super) fn tell_full_partitions(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.full.nodes.is_empty() && !self.full.has_partitions {
            return;
        }
        let is_full = |node: &NodeId| self.full.nodes.get(node) == Some(&WhenFull::Refuse);
        let full_holder = |(partition, held): (PartitionId, &Configuration)| {
            Some((partition, held.in_sync.iter().map(|replica| replica.node).find(is_full)?))
        };
        let configurations = (0..).map(PartitionId).zip(self.placement.configurations());
        let partitions: Arc<BTreeMap<_, _>> = Arc::new(configurations.filter_map(full_holder).collect());
        self.full.has_partitions = !partitions.is_empty();
        self.tell_all(now, || partition::Input::FullPartitions(partitions.clone()), effects);
    }
}
