//! What is measured of the cluster as a whole, as this node finds it.

use std::fmt;

use super::{family::Family, series::Gauge};
use embergrid_base::types::NodeId;

/// The cluster as one node finds it at one moment.
#[derive(Clone, Debug)]
pub struct ClusterState<'a> {
    /// The number of partitions in each health, by its name.
    pub partitions: Vec<(&'static str, usize)>,
    /// Each node with its name, and whether it is up. A node that was drained and has stopped is none.
    pub nodes: Vec<(NodeId, &'a str, bool)>,
    /// Whether the control group has a leader that can decide.
    pub has_leader: bool,
}

/// The families of the cluster's state.
#[derive(Debug)]
pub(super) struct Cluster {
    partitions: Family<Gauge>,
    nodes: Family<Gauge>,
    leader: Family<Gauge>,
}

impl Cluster {
    /// Nothing observed yet.
    pub(super) fn new() -> Self {
        Cluster {
            partitions: Family::new(
                "embergrid_partitions",
                "Partitions by health, as this node finds them now: `healthy`, `under_replicated`, `unavailable`, `lost`.",
                &["health"],
                Gauge::default,
            ),
            nodes: Family::new(
                "embergrid_node_up",
                "1 for each node that this one reaches, 0 for each that is down; none for those that were drained and stopped.",
                &["node", "name"],
                Gauge::default,
            ),
            leader: Family::new(
                "embergrid_control_leader",
                "1 while the control group has a leader that can decide, as far as this node can tell, else 0.",
                &[],
                Gauge::default,
            ),
        }
    }

    pub(super) fn observe(&self, state: &ClusterState<'_>) {
        for (health, count) in &state.partitions {
            self.partitions.with(&[health]).set(*count as u64);
        }
        self.nodes.clear();
        for (node, name, is_up) in &state.nodes {
            self.nodes.with(&[&node.to_string(), name]).set(u64::from(*is_up));
        }
        self.leader.with(&[]).set(u64::from(state.has_leader));
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        self.partitions.write(out)?;
        self.nodes.write(out)?;
        self.leader.write(out)
    }
}
