//! Chooses the nodes for new replicas, greedily: the caller counts the existing replicas in [`Loads`], asks
//! for the least loaded node, and counts that choice before it asks again.

use std::collections::BTreeMap;

use embergrid_types::NodeId;

use super::Zones;

/// The numbers of primaries and replicas on each candidate node.
#[derive(Clone, Debug, Default)]
pub struct Loads {
    nodes: BTreeMap<NodeId, Load>,
    /// By (primary's node, other node): the number of partitions that have a replica on the other node.
    /// Without a third replica, that node takes all of them over when the first fails.
    pairs: BTreeMap<(NodeId, NodeId), usize>,
    zones: Zones,
}

#[derive(Clone, Copy, Debug, Default)]
struct Load {
    replicas: usize,
    primaries: usize,
}

impl Loads {
    /// These nodes, holding nothing yet. Others are never chosen.
    pub fn new(nodes: impl IntoIterator<Item = NodeId>, zones: Zones) -> Self {
        let nodes = nodes.into_iter().map(|node| (node, Load::default())).collect();
        Loads { nodes, pairs: BTreeMap::new(), zones }
    }

    /// Counts a partition's primary.
    pub fn add_primary(&mut self, node: NodeId) {
        if let Some(load) = self.nodes.get_mut(&node) {
            load.replicas += 1;
            load.primaries += 1;
        }
    }

    /// Counts another replica of a partition whose primary is at `primary`.
    pub fn add_replica(&mut self, primary: NodeId, node: NodeId) {
        if let Some(load) = self.nodes.get_mut(&node) {
            load.replicas += 1;
            *self.pairs.entry((primary, node)).or_default() += 1;
        }
    }

    /// The node for a partition that has no replicas yet: the one with the fewest primaries.
    pub fn next_primary(&self) -> Option<NodeId> {
        let least = |(node, load): &(&NodeId, &Load)| (load.primaries, load.replicas, **node);
        self.nodes.iter().min_by_key(least).map(|(node, _)| *node)
    }

    /// The node for one more replica of a partition, among those that hold none of it. Prefers the zone with
    /// the fewest replicas of the partition, then the node with the fewest replicas, then the one that backs
    /// up the fewest partitions of that primary.
    pub fn next_replica(&self, primary: NodeId, holders: &[NodeId]) -> Option<NodeId> {
        let shared = |node| self.pairs.get(&(primary, node)).copied().unwrap_or_default();
        let least = |(node, load): &(&NodeId, &Load)| {
            (self.zones.neighbours(**node, holders), load.replicas, shared(**node), **node)
        };
        self.nodes.iter().filter(|(node, _)| !holders.contains(node)).min_by_key(least).map(|(node, _)| *node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_with_the_fewest_replicas_is_next() {
        let [a, b, c] = [1, 2, 3].map(NodeId);
        let mut loads = Loads::new([a, b, c], Zones::default());
        assert_eq!(loads.next_primary(), Some(a));
        loads.add_primary(a);
        loads.add_replica(a, b);
        assert_eq!(loads.next_primary(), Some(c), "b holds more than c");
        assert_eq!(loads.next_replica(a, &[a]), Some(c));
        assert_eq!(loads.next_replica(a, &[a, b, c]), None);
        loads.add_primary(c);
        assert_eq!(loads.next_replica(a, &[a]), Some(c), "c has nothing of a's to take over yet");
        loads.add_primary(NodeId(9));
        assert_eq!(Loads::new([], Zones::default()).next_primary(), None);
    }
}
