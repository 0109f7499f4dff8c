//! Restores the replication factor of partitions that lack a replica, for example after a node has failed.
//!
//! The control leader adds a *learner* to each such partition: an empty replica that the primary *fills* with
//! a copy of its state, and then admits to the in-sync set (protocol rule 17).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use super::{LeaderEnv, transfer_budget::TransferBudget};
use crate::cluster::configuration::{ConfigurationChange, Step};

/// The learners to add now, within the transfer budget of each node.
///
/// All missing replicas are assigned to nodes, and those that exceed the budget are left for later. So a node
/// that has just joined gets its share, even if other nodes could be filled sooner. Where no node has memory
/// for a replica, the partition stays under-replicated.
pub(super) fn due(env: &LeaderEnv<'_>, budget: &mut TransferBudget) -> Vec<ConfigurationChange> {
    let catalog = env.placement.catalog();
    if env.placement.lacking.is_empty() {
        return Vec::new();
    }

    let staying = catalog.staying();
    let nodes = env.present.intersection(&staying).copied();
    let mut loads = catalog.loads(nodes.filter(|node| env.placement.has_capacity(*node)));

    let mut changes = Vec::new();
    for partition in &env.placement.lacking {
        let Some(configuration) = catalog.configuration(*partition) else { continue };
        let Some(primary) = configuration.primary_node() else { continue };
        if !env.present.contains(&primary) {
            continue;
        }

        // The learner needs a node that has no copy of the partition yet, and that the primary can reach.
        let mut excluded = configuration.nodes();
        excluded.extend(staying.iter().filter(|node| catalog.is_cut_from_primary(configuration, **node)));
        let Some(node) = loads.next_replica(primary, &excluded) else { continue };

        loads.add_replica(primary, node);
        if budget.take(primary, node) {
            changes.push(configuration.change(*partition, Step::AddLearner { node }));
        }
    }
    changes
}
