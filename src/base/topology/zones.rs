//! Zones: groups of nodes that may fail together. The placement of replicas uses them to keep the copies of a
//! partition apart.

use std::collections::BTreeMap;

use embergrid_types::NodeId;

/// The zones of nodes. A node without one shares its zone with no other.
#[derive(Clone, Debug, Default)]
pub struct Zones(BTreeMap<NodeId, usize>);

impl Zones {
    /// From the nodes that have a zone, each with its name.
    pub fn new<'a>(nodes: impl IntoIterator<Item = (NodeId, &'a str)>) -> Self {
        let mut numbers = BTreeMap::new();
        let numbered = nodes.into_iter().map(|(node, zone)| {
            let next = numbers.len();
            (node, *numbers.entry(zone).or_insert(next))
        });
        Zones(numbered.collect())
    }

    /// The number of other nodes among `holders` that are in the zone of `node`.
    pub fn neighbours(&self, node: NodeId, holders: &[NodeId]) -> usize {
        let Some(zone) = self.0.get(&node) else { return 0 };
        holders.iter().filter(|other| **other != node && self.0.get(other) == Some(zone)).count()
    }
}
