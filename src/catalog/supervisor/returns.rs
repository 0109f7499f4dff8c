//! Former holders return to their partitions (protocol rule 40). They are sent only what they have missed, so
//! they come before every copy and every move.

use embergrid_types::NodeId;

use super::{LeaderEnv, transfer_budget::TransferBudget};
use crate::{
    cluster::configuration::{Configuration, ConfigurationChange, Step},
    state::Catalog,
};

/// A former holder that could return to the partition, or is catching up.
pub(super) fn candidate(catalog: &Catalog, held: &Configuration) -> Option<NodeId> {
    let is_eligible = |node: &NodeId| held.eligible.iter().any(|replica| replica.node == *node);
    let former = held.former.iter().map(|former| former.node);
    former
        .filter(|node| !catalog.is_cut_from_primary(held, *node))
        .find(|node| catalog.stays(*node) && !is_eligible(node) && !held.protects_copy(*node))
        .filter(|_| catalog.has_primary_up(held))
}

/// The learners to add now. One at a time for each partition: an admission would dismiss the others.
pub(super) fn due(env: &LeaderEnv<'_>, budget: &mut TransferBudget) -> Vec<ConfigurationChange> {
    let catalog = env.placement.catalog();
    let changes = env.placement.returning.iter().filter_map(|(partition, node)| {
        let held = catalog.configuration(*partition).filter(|held| held.learners.is_empty())?;
        let primary = held.primary_node().filter(|primary| env.present.contains(primary))?;
        let is_due = env.present.contains(node) && budget.take(primary, *node);
        is_due.then(|| held.change(*partition, Step::AddLearner { node: *node }))
    });
    changes.collect()
}
