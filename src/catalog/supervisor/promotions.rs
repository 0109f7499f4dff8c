//! Promotes eligible replicas of partitions whose in-sync replicas have all failed.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::topology::share;
use embergrid_types::{NodeId, PartitionId, SupervisorTerm};

use super::{LeaderEnv, lease_table::LeaseTable};
use crate::cluster::configuration::{Configuration, ConfigurationChange, Step};

/// The promotions that are safe now. Adds the nodes that lose a partition by them to `moving`.
pub(super) fn due(
    env: &LeaderEnv<'_>,
    term: SupervisorTerm,
    leases: &LeaseTable,
    moving: &mut BTreeSet<NodeId>,
) -> Vec<ConfigurationChange> {
    let catalog = env.placement.catalog();
    let held = env.placement.orphaned.iter().filter_map(|partition| {
        let configuration = catalog.configuration(*partition)?;
        is_free(env, leases, configuration).then_some((*partition, configuration))
    });
    let held: Vec<(PartitionId, &Configuration)> = held.collect();
    if held.is_empty() {
        return Vec::new();
    }
    let mut primaries: BTreeMap<NodeId, usize> = BTreeMap::new();
    let present = catalog.configurations().iter().filter_map(Configuration::primary_node);
    for node in present.filter(|node| env.present.contains(node)) {
        *primaries.entry(node).or_default() += 1;
    }
    let choices: Vec<Vec<NodeId>> = held.iter().map(|(_, held)| candidates(env, held)).collect();
    let chosen = share(&mut primaries, &choices);
    let mut changes = Vec::new();
    for ((partition, configuration), candidate) in held.into_iter().zip(chosen) {
        let Some(candidate) = candidate.and_then(|node| configuration.replica_at(node)) else { continue };
        moving.extend(configuration.in_sync.iter().map(|replica| replica.node));
        changes.push(configuration.change(partition, Step::Promote { join: candidate.join, term }));
    }
    changes
}

/// Whether all holders are still silent, and their leases have run out.
fn is_free(env: &LeaderEnv<'_>, leases: &LeaseTable, configuration: &Configuration) -> bool {
    configuration.in_sync.iter().all(|replica| {
        let member = env.placement.catalog().member(replica.node);
        let is_heard = member.is_some_and(|member| env.detector.is_heard(env.now_us, member));
        !is_heard && leases.is_over(env, replica.node)
    })
}

fn candidates(env: &LeaderEnv<'_>, configuration: &Configuration) -> Vec<NodeId> {
    let nodes = configuration.eligible.iter().map(|replica| replica.node);
    nodes.filter(|node| env.present.contains(node)).collect()
}
