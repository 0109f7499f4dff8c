//! Promotes eligible replicas of partitions whose in-sync replicas have all failed.
//!
//! The *in-sync* replicas are those that every commit waits for. An *eligible* replica was removed from that
//! set, but lacks nothing, because nothing could commit since (protocol rule 4). It can therefore become the
//! primary without a loss. But the old primary may be alive and merely cut off from the control leader, and
//! may still serve under a lease from it. So the promotion waits until that lease has run out (rule 14).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::topology::share;
use embergrid_types::{NodeId, PartitionId, SupervisorTerm};

use super::{LeaderEnv, lease_table::LeaseTable};
use crate::cluster::configuration::{Configuration, ConfigurationChange, Step};

/// The promotions that are safe now. Adds the nodes that lose a partition by them to `moving`, so that they
/// get no further lease.
pub(super) fn due(
    env: &LeaderEnv<'_>,
    term: SupervisorTerm,
    leases: &LeaseTable,
    moving: &mut BTreeSet<NodeId>,
) -> Vec<ConfigurationChange> {
    let catalog = env.placement.catalog();
    let mut promotable: Vec<(PartitionId, &Configuration)> = Vec::new();
    for partition in &env.placement.orphaned {
        if let Some(configuration) = catalog.configuration(*partition)
            && may_replace_holders(env, leases, configuration)
        {
            promotable.push((*partition, configuration));
        }
    }
    if promotable.is_empty() {
        return Vec::new();
    }

    // Choose among the eligible replicas so that the primaries are spread evenly over the nodes.
    let mut primaries_by_node: BTreeMap<NodeId, usize> = BTreeMap::new();
    for node in catalog.configurations().iter().filter_map(Configuration::primary_node) {
        if env.present.contains(&node) {
            *primaries_by_node.entry(node).or_default() += 1;
        }
    }
    let choices: Vec<Vec<NodeId>> =
        promotable.iter().map(|(_, configuration)| candidates(env, configuration)).collect();
    let chosen = share(&mut primaries_by_node, &choices);

    let mut changes = Vec::new();
    for ((partition, configuration), node) in promotable.into_iter().zip(chosen) {
        let Some(replica) = node.and_then(|node| configuration.replica_at(node)) else { continue };
        moving.extend(configuration.in_sync.iter().map(|holder| holder.node));
        changes.push(configuration.change(partition, Step::Promote { join: replica.join, term }));
    }
    changes
}

/// Whether all in-sync replicas are still silent, and their leases have run out.
fn may_replace_holders(env: &LeaderEnv<'_>, leases: &LeaseTable, configuration: &Configuration) -> bool {
    configuration.in_sync.iter().all(|replica| {
        let member = env.placement.catalog().member(replica.node);
        let is_heard = member.is_some_and(|member| env.detector.is_heard(env.now_us, member));
        !is_heard && leases.is_over(env, replica.node)
    })
}

/// The live nodes that hold an eligible replica of the partition.
fn candidates(env: &LeaderEnv<'_>, configuration: &Configuration) -> Vec<NodeId> {
    let nodes = configuration.eligible.iter().map(|replica| replica.node);
    nodes.filter(|node| env.present.contains(node)).collect()
}
