//! Rebalancing: plans the moves after nodes join, leave or return.
//!
//! The plan first chooses the target nodes of each partition. Replicas stay where they are, provided that the
//! partition spans as many zones as possible and the replica counts of nodes differ by at most one. It then
//! chooses each primary among the in-sync replicas (those with every committed entry), again preferring the
//! current one. The next step of each partition follows from both. The moves converge in whatever order they
//! are done, if the plan is recomputed after each.
//!
//! A `Mutant` is a deliberate fault that only the simulator can switch on.

mod targets;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use embergrid_types::{NodeId, PartitionId, cold_sort_by_key};

use self::targets::Targets;
use super::{Zones, share::share_rest};
use crate::mutant::Mutant;

/// The nodes of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holders {
    /// The node of the primary.
    pub primary: NodeId,
    /// The nodes of the in-sync replicas, including the primary, in the order in which they joined.
    pub in_sync: Vec<NodeId>,
    /// The nodes of the replicas that are still receiving their copy of the partition.
    pub learners: Vec<NodeId>,
    /// The node that the primary is handing its role to.
    pub successor: Option<NodeId>,
}

/// One rebalancing step of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Move {
    /// Drop the surplus replica on this node.
    Drop(NodeId),
    /// The primary hands its role to that node, which has a replica in sync.
    HandOver(NodeId),
    /// Add a replica on that node, by copying the partition to it.
    Add(NodeId),
}

/// Plans the next moves towards an even spread of all replicas and primaries over `nodes`: in the end no node
/// has two more than another. Each partition gets `wanted` replicas, or one on each node if there are fewer
/// nodes.
///
/// `held` has the nodes of each partition. Primaries on nodes outside `nodes` are handed over first.
/// Partitions whose holders are unknown are skipped. So are those with a move in progress, whose result is
/// already counted. No move reduces the in-sync replicas of a partition, unless it has more than wanted.
/// Under-replicated partitions are left for others to fill.
///
/// The nodes `without_capacity` (short of memory or disk) keep their replicas, and get none that would have
/// to be copied. The replicas of a partition end in different zones where possible, even if nodes of a small
/// zone then hold more than others.
pub fn rebalance(
    nodes: &BTreeSet<NodeId>,
    without_capacity: &BTreeSet<NodeId>,
    zones: &Zones,
    wanted: usize,
    held: &[Option<Holders>],
) -> Vec<(PartitionId, Move)> {
    if nodes.is_empty() {
        return Vec::new();
    }

    let targets = Targets::of(nodes, without_capacity, zones, wanted, held).assigned;
    let primaries = primaries(nodes, held, &targets);

    let partitions = (0..).map(PartitionId).zip(held).zip(targets.iter().zip(primaries));
    let moves = partitions.filter_map(|((partition, held), (target, primary))| {
        let held = held.as_ref()?;
        Some((partition, next(held, nodes, wanted, target, primary?)?))
    });
    let mut moves: Vec<_> = moves.collect();

    cold_sort_by_key(&mut moves, |(partition, to)| {
        let held = held[usize::from(partition.0)].as_ref();
        (rank(*to, held.is_some_and(|held| !nodes.contains(&held.primary))), *partition)
    });
    moves
}

/// The priority of a move, lowest first: urgent moves come first, slow ones last.
fn rank(to: Move, is_primary_leaving: bool) -> u8 {
    match to {
        Move::HandOver(_) if is_primary_leaving => 0,
        Move::Drop(_) => 1,
        Move::HandOver(_) => 2,
        Move::Add(_) => 3,
    }
}

/// The next step of one partition, unless it has a move in progress.
fn next(
    held: &Holders,
    nodes: &BTreeSet<NodeId>,
    wanted: usize,
    target: &[NodeId],
    primary: NodeId,
) -> Option<Move> {
    if held.successor.is_some() || !held.learners.is_empty() {
        return None;
    }

    // A replica moves in two steps: it is added on its target node, and then the surplus one is dropped.
    let has_surplus = held.in_sync.len() > wanted;
    let is_surplus = |node: &&NodeId| !target.contains(node) && **node != held.primary;
    let step = if has_surplus || Mutant::DropsBeforeCopy.is_on() && held.in_sync.len() > 1 {
        held.in_sync.iter().find(is_surplus).map(|node| Move::Drop(*node))
    } else {
        let missing = target.iter().find(|node| !held.in_sync.contains(node));
        match missing {
            Some(node) if held.in_sync.len() == wanted => Some(Move::Add(*node)),
            _ => None,
        }
    };
    let hand_over = (primary != held.primary).then_some(Move::HandOver(primary));

    // The targets depend on where the primaries are, so a hand-over may change them and call for another
    // hand-over. If the primary's node stays in the cluster, a replica that has to move therefore goes first.
    let is_step_first = nodes.contains(&held.primary) && (has_surplus || !target.contains(&held.primary));
    if is_step_first { step.or(hand_over) } else { hand_over.or(step) }
}

/// The target primary of each partition: one of its target nodes that is in sync now.
fn primaries(
    nodes: &BTreeSet<NodeId>,
    held: &[Option<Holders>],
    targets: &[Vec<NodeId>],
) -> Vec<Option<NodeId>> {
    let mut loads: BTreeMap<NodeId, usize> = nodes.iter().map(|node| (*node, 0)).collect();
    let choices: Vec<Vec<NodeId>> = held
        .iter()
        .zip(targets)
        .map(|(held, target)| held.as_ref().map_or(Vec::new(), |held| heirs(held, target)))
        .collect();

    // A primary that is a candidate keeps its role, unless moving it evens the loads out.
    let mut given: Vec<Option<NodeId>> = held
        .iter()
        .zip(&choices)
        .map(|(held, choices)| {
            held.as_ref().map(|held| held.primary).filter(|primary| choices.contains(primary))
        })
        .collect();
    for node in given.iter().flatten() {
        *loads.entry(*node).or_default() += 1;
    }

    share_rest(&mut loads, &choices, &mut given);
    given
}

/// The candidates for a partition's primary.
fn heirs(held: &Holders, target: &[NodeId]) -> Vec<NodeId> {
    if let Some(successor) = held.successor {
        return vec![successor];
    }
    let is_heir = |node: &&NodeId| target.contains(node);
    let heirs: Vec<NodeId> = held.in_sync.iter().filter(is_heir).copied().collect();
    if heirs.is_empty() || !held.learners.is_empty() { vec![held.primary] } else { heirs }
}
