//! Failover: one command takes a failed or restarted node out of all its partitions, and promotes other
//! replicas where it was the primary.
//!
//! Only a replica with every committed entry may be promoted. That is a member of the *in-sync set*, which
//! must acknowledge every entry, or, if the set is empty, an *eligible* replica: one that was removed when
//! too few were left to commit anything. A *learner*, which is still receiving its copy, never is.
//!
//! The [`Cause`] decides what happens to a partition whose last copy is on the node. A silent node may come
//! back with its rows, so the partition is only unavailable. It is lost once the node is known to have
//! restarted without them (protocol rule 6).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_base::{mutant::Mutant, topology::share};
use embergrid_types::{NodeId, PartitionId};

use super::recovery;
use crate::{
    cluster::{
        configuration::{Configuration, Replica},
        durability::Inventory,
        member::Member,
    },
    state::Catalog,
};

/// The reason why a node leaves its partitions.
#[derive(Clone, Copy)]
pub(super) enum Cause<'a> {
    /// It does not respond, but may still have its rows.
    Unresponsive,
    /// It has restarted, and its rows are lost.
    Restarted,
    /// It has restarted, and found these replicas on its disk. It keeps its role where its replica is
    /// complete.
    Recovered(&'a Inventory),
}

/// Removes a node from all partitions. Where it was the primary, a backup is promoted, chosen so that
/// primaries are spread as evenly over the nodes as the in-sync sets allow.
pub(super) fn fail_over(catalog: &mut Catalog, node: NodeId, cause: Cause<'_>) {
    let is_durable = catalog.member(node).is_some_and(Member::is_durable);
    let min_in_sync = usize::from(catalog.min_in_sync);
    let up = catalog.up();
    let staying = catalog.staying();

    // Remove the node. Count the primaries that remain on each node, and collect the partitions that need a
    // new one, each with its candidates.
    let mut orphaned = Vec::new();
    let mut candidates = Vec::new();
    let mut primaries: BTreeMap<NodeId, usize> = BTreeMap::new();
    let configurations = Arc::make_mut(&mut catalog.configurations);
    for (partition, configuration) in configurations.iter_mut().enumerate() {
        let changed = match cause {
            Cause::Unresponsive => remove_unresponsive(configuration, node, min_in_sync, is_durable),
            Cause::Recovered(found) => {
                recovery::restart(configuration, node, found.of(PartitionId(partition as u16)))
            }
            Cause::Restarted => remove_restarted(configuration, node),
        };
        if changed {
            configuration.begin_epoch();
        }

        if let Some(primary) = configuration.primary_node() {
            *primaries.entry(primary).or_default() += 1;
        } else if configuration.replicas().next().is_some() {
            orphaned.push(partition);
            candidates.push(successors(configuration, &up, &staying));
        }
    }

    // `share` picks one candidate for each partition, and evens out the numbers of primaries.
    let chosen = share(&mut primaries, &candidates);
    for (partition, successor) in orphaned.into_iter().zip(chosen) {
        if let Some(successor) = successor {
            configurations[partition].promote(successor);
        }
    }
}

/// Removes an unresponsive node. Returns whether anything changed.
fn remove_unresponsive(
    configuration: &mut Configuration,
    node: NodeId,
    min_in_sync: usize,
    is_durable: bool,
) -> bool {
    let learner_count = configuration.learners.len();
    configuration.learners.retain(|learner| learner.node != node);
    let was_learner = configuration.learners.len() != learner_count;

    let Some(replica) = configuration.in_sync.iter().find(|replica| replica.node == node).copied() else {
        return was_learner;
    };

    // The only in-sync replica stays: no other one is known to have all rows.
    if configuration.in_sync.len() == 1 {
        if Mutant::SilentIsLost.is_on() {
            configuration.lose();
            return true;
        }
        return was_learner;
    }

    configuration.take_out(replica.join, min_in_sync);
    if is_durable {
        // The node keeps its copy on disk, and is remembered as a former holder in case a recovery needs that
        // copy.
        configuration.add_former_holder(node);
    }
    true
}

/// Removes a node that has restarted without its rows. Returns whether anything changed.
fn remove_restarted(configuration: &mut Configuration, node: NodeId) -> bool {
    let is_sole = configuration.sole_node() == Some(node);
    let fault = if is_sole { Mutant::LostIsEmpty } else { Mutant::CountsRestarted };
    if fault.is_on() {
        return false;
    }

    let had_copy = configuration.replica_at(node).is_some() || configuration.former_holder(node).is_some();
    configuration.remove_node(node);
    configuration.remove_former_holder(node);
    had_copy
}

/// The candidates for the primary's role: in-sync replicas, or else eligible ones. Among these, the nodes in
/// `staying` (up, not draining and without a fault) are preferred, then those that are `up`.
fn successors(
    configuration: &Configuration,
    up: &BTreeSet<NodeId>,
    staying: &BTreeSet<NodeId>,
) -> Vec<NodeId> {
    let Configuration { in_sync, eligible, .. } = configuration;
    let replicas: &[Replica] = if in_sync.is_empty() { eligible } else { in_sync };
    let all: Vec<NodeId> = replicas.iter().map(|replica| replica.node).collect();

    let preferred = if Mutant::PromotesDraining.is_on() { up } else { staying };
    for nodes in [preferred, up] {
        let found: Vec<NodeId> = all.iter().copied().filter(|node| nodes.contains(node)).collect();
        if !found.is_empty() {
            return found;
        }
    }
    all
}
