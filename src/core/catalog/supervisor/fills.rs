//! Adds learners where replicas are missing.

use super::{Context, transfer_budget::TransferBudget};
use crate::catalog::{ConfigurationChange, Step};

/// The learners to add now, within the transfer budget of each node.
///
/// All missing replicas are assigned to nodes, and those that exceed the budget are left for later. So a node
/// that has just joined gets its share, even if other nodes could be filled sooner. Where no node has memory for
/// a replica, the partition stays under-replicated.
pub(super) fn due(context: &Context<'_>, budget: &mut TransferBudget) -> Vec<ConfigurationChange> {
    let catalog = context.placement.catalog();
    if context.placement.lacking.is_empty() {
        return Vec::new();
    }
    let staying = catalog.staying();
    let nodes = context.present.intersection(&staying).copied();
    let mut loads = catalog.loads(nodes.filter(|node| context.placement.has_capacity(*node)));
    let mut changes = Vec::new();
    for partition in &context.placement.lacking {
        let Some(configuration) = catalog.configuration(*partition) else { continue };
        let Some(primary) = configuration.primary_node().filter(|node| context.present.contains(node)) else {
            continue;
        };
        let Some(node) = loads.next_replica(primary, &configuration.nodes()) else { continue };
        loads.add_replica(primary, node);
        if budget.take(primary, node) {
            changes.push(configuration.change(*partition, Step::AddLearner { node }));
        }
    }
    changes
}
