//! The way back to balance: what moves when nodes join, leave or come back.
//!
//! First it is decided where the replicas of each partition are to be at last: what is held stays, as far as that leaves
//! a partition in as many zones as it can be, and every node with as many replicas as any other, or one more; then, who of those that are in sync is to be the primary, again so
//! that what is stays. What is to be done next follows from both, one thing a partition at a time. Done in whatever order,
//! and asked for again after each, the moves come to an end.

mod targets;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use self::targets::Targets;
use super::{Zones, share::share_rest};
use crate::{
    mutant::Mutant,
    types::{NodeId, PartitionId},
};

/// The nodes of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holders {
    /// The primary's.
    pub primary: NodeId,
    /// Those of the replicas that have everything, the primary included, in the order in which they came.
    pub in_sync: Vec<NodeId>,
    /// Those that are being filled.
    pub learners: Vec<NodeId>,
    /// To which the primary is handing its role.
    pub successor: Option<NodeId>,
}

/// Something to be done with one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Move {
    /// The replica of that node is one too many.
    Drop(NodeId),
    /// The primary hands its role to that node, which has a replica in sync.
    HandOver(NodeId),
    /// A replica is to be filled at that node.
    Add(NodeId),
}

/// What is to be done next so that the replicas and the primaries of all partitions end on these nodes alone, each as even
/// as can be: no node has two more than another. Partitions have so many replicas, or as many as there are nodes.
///
/// Primaries of other nodes are handed over first. Partitions of which nothing is known are left alone, and so are those
/// with which something is being done; what that will come to counts. No partition is left with fewer replicas in sync
/// than it has, unless it has more than wanted. Those that have fewer than wanted are for others to fill.
///
/// Nodes that are `crowded` keep what they have, and get nothing that has to be copied to them. The replicas of a partition
/// end in different zones as far as there are any, even if nodes of a small zone then hold more than others.
pub fn rebalance(
    nodes: &BTreeSet<NodeId>,
    crowded: &BTreeSet<NodeId>,
    zones: &Zones,
    wanted: usize,
    held: &[Option<Holders>],
) -> Vec<(PartitionId, Move)> {
    if nodes.is_empty() {
        return Vec::new();
    }
    let targets = Targets::of(nodes, crowded, zones, wanted, held).assigned;
    let primaries = primaries(nodes, held, &targets);
    let partitions = (0..).map(PartitionId).zip(held).zip(targets.iter().zip(primaries));
    let moves = partitions.filter_map(|((partition, held), (target, primary))| {
        let held = held.as_ref()?;
        Some((partition, next(held, nodes, wanted, target, primary?)?))
    });
    let mut moves: Vec<_> = moves.collect();
    moves.sort_by_key(|(partition, to)| {
        let held = held[usize::from(partition.0)].as_ref();
        (rank(*to, held.is_some_and(|held| !nodes.contains(&held.primary))), *partition)
    });
    moves
}

/// What is urgent comes first, and what takes long last.
fn rank(to: Move, is_primary_leaving: bool) -> u8 {
    match to {
        Move::HandOver(_) if is_primary_leaving => 0,
        Move::Drop(_) => 1,
        Move::HandOver(_) => 2,
        Move::Add(_) => 3,
    }
}

/// The next step of one partition, if nothing is being done with it.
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
    let has_surplus = held.in_sync.len() > wanted;
    let is_surplus = |node: &&NodeId| !target.contains(node) && **node != held.primary;
    let step = if has_surplus || Mutant::DropsBeforeCopy.is_on() && held.in_sync.len() > 1 {
        held.in_sync.iter().find(is_surplus).map(|node| Move::Drop(*node))
    } else {
        let missing = target.iter().find(|node| !held.in_sync.contains(node));
        missing.filter(|_| held.in_sync.len() == wanted).map(|node| Move::Add(*node))
    };
    let hand_over = (primary != held.primary).then_some(Move::HandOver(primary));
    // Targets depend on the primaries, so a hand-over for the sake of a target comes last: it might only lead to the next one.
    let is_step_first = nodes.contains(&held.primary) && (has_surplus || !target.contains(&held.primary));
    if is_step_first { step.or(hand_over) } else { hand_over.or(step) }
}

/// Where the primaries are to be: at one of the nodes at which the partition is to stay and is in sync now.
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

/// Who may be the primary of a partition.
fn heirs(held: &Holders, target: &[NodeId]) -> Vec<NodeId> {
    if let Some(successor) = held.successor {
        return vec![successor];
    }
    let is_heir = |node: &&NodeId| target.contains(node);
    let heirs: Vec<NodeId> = held.in_sync.iter().filter(is_heir).copied().collect();
    if heirs.is_empty() || !held.learners.is_empty() { vec![held.primary] } else { heirs }
}
