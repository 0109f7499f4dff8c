//! The placement of partitions, indexed for the supervisor.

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
    crowded: BTreeSet<NodeId>,
    /// Computed on first use, because only the leader needs them.
    moves: OnceLock<Vec<(PartitionId, Move)>>,
}

impl PlacementIndex {
    fn of(catalog: Arc<Catalog>) -> Self {
        let held = || (0..).map(PartitionId).zip(catalog.configurations());
        let choose = |is_chosen: &dyn Fn(&Configuration) -> bool| -> Vec<PartitionId> {
            held().filter(|(_, held)| is_chosen(held)).map(|(partition, _)| partition).collect()
        };
        let in_sync = catalog.configurations().iter().flat_map(|held| &held.in_sync);
        let needed = in_sync.map(|replica| replica.node).collect();
        let sole = held().filter_map(|(_, held)| held.sole_node()).collect();
        let mut lacking = choose(&|held| {
            let replicas =
                held.in_sync.len() + held.learners.len() + usize::from(catalog.awaits_restart(held));
            (replicas < catalog.replicas_wanted() || catalog.blocks_restart(held))
                && catalog.has_primary_up(held)
                && !is_being_handed_over(&catalog, held)
                && returns::candidate(&catalog, held).is_none()
        });
        cold_sort_by_key(&mut lacking, |partition| {
            catalog.configuration(*partition).map(|held| held.in_sync.len())
        });
        let orphaned = choose(&|held| {
            !held.is_lost()
                && !held.in_sync.iter().any(|replica| catalog.is_up(replica.node))
                && held.eligible.iter().any(|replica| catalog.is_up(replica.node))
        });
        let crowded = BTreeSet::new();
        let moves = OnceLock::new();
        let returning = held()
            .filter_map(|(partition, held)| Some((partition, returns::candidate(&catalog, held)?)))
            .collect();
        PlacementIndex { needed, sole, returning, lacking, orphaned, crowded, moves, catalog }
    }

    /// Updates the index for a later catalog. A crowded node stays so until it reports otherwise.
    pub(super) fn follow(&mut self, catalog: Arc<Catalog>) {
        let mut crowded = std::mem::take(&mut self.crowded);
        crowded.retain(|node| catalog.member(*node).is_some());
        *self = PlacementIndex { crowded, ..PlacementIndex::of(catalog) };
    }

    /// Records whether a node has memory for more replicas. The planned moves depend on it.
    pub(super) fn note_capacity(&mut self, node: NodeId, has_capacity: bool) {
        let changed = if has_capacity { self.crowded.remove(&node) } else { self.crowded.insert(node) };
        if changed {
            self.moves = OnceLock::new();
        }
    }

    /// Whether a node has memory for more replicas, according to its last heartbeat.
    pub(super) fn has_capacity(&self, node: NodeId) -> bool {
        !self.crowded.contains(&node)
    }

    /// The next steps towards balance.
    pub(super) fn moves(&self) -> &[(PartitionId, Move)] {
        self.moves.get_or_init(|| self.catalog.moves(&self.crowded))
    }

    pub(super) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub(super) fn is_newer(&self, catalog: &Catalog) -> bool {
        catalog.placement > self.catalog.placement
    }

    /// Whether commits need a node.
    pub(super) fn is_needed(&self, member: &Member) -> bool {
        self.needed.contains(&member.node.id)
    }

    /// The members that are up, without `me`.
    pub(super) fn others_up(&self, me: NodeId) -> impl Iterator<Item = &Member> {
        self.catalog.members().filter(move |member| member.node.id != me && member.is_up())
    }
}

/// Whether the primary is about to change. A new primary restarts every fill, so none is begun before. With
/// too few in-sync replicas the role cannot be handed over, and the fill must not wait for that.
pub(super) fn is_being_handed_over(catalog: &Catalog, held: &Configuration) -> bool {
    held.successor.is_some() && held.in_sync.len() >= usize::from(catalog.min_in_sync)
}
