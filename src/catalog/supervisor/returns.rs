//! Brings former holders back into their partitions (protocol rule 40).
//!
//! A *former holder* is a node that has left a partition's in-sync set (the replicas that every commit waits
//! for), for example by a failure, and still has its copy on disk. When it is back, the control leader adds
//! it as a learner, a replica that is catching up. It is sent only the entries that it has missed, so returns
//! come before every full copy and every move.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::NodeId;

use super::{LeaderEnv, transfer_budget::TransferBudget};
use crate::{
    cluster::configuration::{Configuration, ConfigurationChange, Step},
    state::Catalog,
};

/// A former holder that could return to the partition, or is catching up.
pub(super) fn candidate(catalog: &Catalog, configuration: &Configuration) -> Option<NodeId> {
    for former in &configuration.former {
        let node = former.node;
        if !catalog.stays(node) || catalog.is_cut_from_primary(configuration, node) {
            continue;
        }

        // An eligible replica lacks nothing, and is admitted again without becoming a learner. A protected
        // copy may have diverged, and must not be overwritten.
        let is_eligible = configuration.eligible.iter().any(|replica| replica.node == node);
        if !is_eligible && !configuration.protects_copy(node) {
            return catalog.has_primary_up(configuration).then_some(node);
        }
    }
    None
}

/// The learners to add now, within the transfer budget of each node.
pub(super) fn due(env: &LeaderEnv<'_>, budget: &mut TransferBudget) -> Vec<ConfigurationChange> {
    let catalog = env.placement.catalog();
    let mut changes = Vec::new();
    for &(partition, node) in &env.placement.returning {
        let Some(configuration) = catalog.configuration(partition) else { continue };

        // A partition takes one learner at a time, because its admission would dismiss the others.
        if !configuration.learners.is_empty() {
            continue;
        }

        let Some(primary) = configuration.primary_node() else { continue };
        let both_are_live = env.present.contains(&primary) && env.present.contains(&node);
        if both_are_live && budget.take(primary, node) {
            changes.push(configuration.change(partition, Step::AddLearner { node }));
        }
    }
    changes
}
