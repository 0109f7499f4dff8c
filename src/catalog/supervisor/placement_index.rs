//! The placement of partitions, indexed for the supervisor.
//!
//! The control leader looks for work after every heartbeat, while the placement changes rarely. So the
//! partitions that need a replica or a new primary are listed once for each version of the placement.
//!
//! The *in-sync* replicas of a partition are those that every commit waits for. An *eligible* replica has
//! left that set but lacks nothing, and a *former holder* is a node that has left it and keeps an older copy.
//! A new replica is *filled* with a copy of the primary's state.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use embergrid_base::topology::Move;
use embergrid_types::{NodeId, PartitionId, cold_sort_by_key};

use super::returns;
use crate::{
    cluster::{configuration::Configuration, member::Member},
    state::Catalog,
};

/// A catalog with the partitions and nodes that need attention. It is computed once for each version,
/// because every heartbeat uses it.
#[derive(Debug, Default)]
pub(super) struct PlacementIndex {
    catalog: Arc<Catalog>,
    /// Nodes that hold an in-sync replica.
    needed: BTreeSet<NodeId>,
    /// Nodes that hold a partition alone.
    pub(super) sole: BTreeSet<NodeId>,
    /// Partitions with too few replicas and a primary that can fill one, those with the fewest in-sync
    /// replicas first.
    pub(super) lacking: Vec<PartitionId>,
    /// Partitions that a former holder can return to.
    pub(super) returning: Vec<(PartitionId, NodeId)>,
    /// Partitions whose in-sync replicas are all down, while an eligible one is up.
    pub(super) orphaned: Vec<PartitionId>,
    /// Nodes that have no memory for more replicas.
    without_capacity: BTreeSet<NodeId>,
    /// Computed on first use, because only the leader needs them.
    moves: OnceLock<Vec<(PartitionId, Move)>>,
}

impl PlacementIndex {
    fn of(catalog: Arc<Catalog>) -> Self {
        let mut needed = BTreeSet::new();
        let mut sole = BTreeSet::new();
        let mut lacking = Vec::new();
        let mut returning = Vec::new();
        let mut orphaned = Vec::new();

        for (partition, configuration) in (0..).map(PartitionId).zip(catalog.configurations()) {
            needed.extend(configuration.in_sync.iter().map(|replica| replica.node));
            if let Some(node) = configuration.sole_node() {
                sole.insert(node);
            }

            // A former holder only has to catch up, so its partition gets no new copy meanwhile.
            if let Some(node) = returns::candidate(&catalog, configuration) {
                returning.push((partition, node));
            } else if needs_fill(&catalog, configuration) {
                lacking.push(partition);
            }

            if is_orphaned(&catalog, configuration) {
                orphaned.push(partition);
            }
        }

        cold_sort_by_key(&mut lacking, |partition| {
            catalog.configuration(*partition).map(|configuration| configuration.in_sync.len())
        });
        PlacementIndex {
            catalog,
            needed,
            sole,
            lacking,
            returning,
            orphaned,
            without_capacity: BTreeSet::new(),
            moves: OnceLock::new(),
        }
    }

    /// Updates the index for a later catalog. A node stays without capacity until it reports otherwise.
    pub(super) fn follow(&mut self, catalog: Arc<Catalog>) {
        let mut without_capacity = std::mem::take(&mut self.without_capacity);
        without_capacity.retain(|node| catalog.member(*node).is_some());
        *self = PlacementIndex { without_capacity, ..PlacementIndex::of(catalog) };
    }

    /// Records whether a node has memory for more replicas. The planned moves depend on it.
    pub(super) fn note_capacity(&mut self, node: NodeId, has_capacity: bool) {
        let changed = if has_capacity {
            self.without_capacity.remove(&node)
        } else {
            self.without_capacity.insert(node)
        };
        if changed {
            self.moves = OnceLock::new();
        }
    }

    /// Whether a node has memory for more replicas, according to its last heartbeat.
    pub(super) fn has_capacity(&self, node: NodeId) -> bool {
        !self.without_capacity.contains(&node)
    }

    /// The next steps towards balance.
    pub(super) fn moves(&self) -> &[(PartitionId, Move)] {
        self.moves.get_or_init(|| self.catalog.moves(&self.without_capacity))
    }

    pub(super) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Whether `catalog` has a later placement than the indexed one.
    pub(super) fn is_newer(&self, catalog: &Catalog) -> bool {
        catalog.placement > self.catalog.placement
    }

    /// Whether the member holds an in-sync replica, so that commits wait for it.
    pub(super) fn is_needed(&self, member: &Member) -> bool {
        self.needed.contains(&member.node.id)
    }

    /// The members that are up, without `me`.
    pub(super) fn others_up(&self, me: NodeId) -> impl Iterator<Item = &Member> {
        self.catalog.members().filter(move |member| member.node.id != me && member.is_up())
    }
}

/// Whether a partition lacks a replica, and has a primary that can fill one.
fn needs_fill(catalog: &Catalog, configuration: &Configuration) -> bool {
    // A node in a planned restart keeps its place, so it counts as a replica.
    let mut replicas = configuration.in_sync.len() + configuration.learners.len();
    if catalog.awaits_restart(configuration) {
        replicas += 1;
    }

    let lacks_replica = replicas < catalog.replicas_wanted() || catalog.blocks_restart(configuration);
    lacks_replica && catalog.has_primary_up(configuration) && !is_being_handed_over(catalog, configuration)
}

/// Whether all in-sync replicas of a partition are down, while an eligible one is up.
fn is_orphaned(catalog: &Catalog, configuration: &Configuration) -> bool {
    !configuration.is_lost()
        && !configuration.in_sync.iter().any(|replica| catalog.is_up(replica.node))
        && configuration.eligible.iter().any(|replica| catalog.is_up(replica.node))
}

/// Whether the primary is about to change. A new primary restarts every fill, so none is begun before. With
/// too few in-sync replicas the role cannot be handed over, and the fill must not wait for that.
pub(super) fn is_being_handed_over(catalog: &Catalog, configuration: &Configuration) -> bool {
    configuration.successor.is_some() && configuration.in_sync.len() >= usize::from(catalog.min_in_sync)
}
