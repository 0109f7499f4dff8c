//! Rebalancing: spreads partitions evenly over the nodes, and empties the nodes that are draining.

use embergrid_base::topology::Move;
use embergrid_types::NodeId;

use super::{LeaderEnv, transfer_budget::TransferBudget};
use crate::cluster::configuration::{Configuration, ConfigurationChange};

/// The next steps of moves: to begin, continue or finish them within the limits for the cluster and for each
/// node. Missing replicas are filled first, and no move copies anything meanwhile.
pub(super) fn due(env: &LeaderEnv<'_>, budget: &mut TransferBudget) -> Vec<ConfigurationChange> {
    // The balance depends on the nodes that former holders return to, so wait for them.
    if !env.placement.returning.is_empty() {
        return Vec::new();
    }
    let catalog = env.placement.catalog();
    let wanted = catalog.replicas_wanted();
    let under_way = catalog.configurations().iter().filter(|held| held.is_moving(wanted)).count();
    let mut left = env.settings.moves.saturating_sub(under_way);
    let mut changes = Vec::new();
    for (partition, to) in env.placement.moves() {
        let Some(held) = catalog.configuration(*partition) else { continue };
        let ends = matches!(to, Move::Drop(_));
        // The surplus replica may be the primary. Its role has to be handed over first, which belongs to the
        // same move.
        let goes_on = held.is_moving(wanted);
        let waits =
            matches!(to, Move::Add(node) if !env.placement.lacking.is_empty() || held.protects_copy(*node));
        if waits || !(ends || ((goes_on || left > 0) && has_budget(env, budget, held, *to))) {
            continue;
        }
        let Some(step) = held.step(*to) else { continue };
        left = left.saturating_sub(usize::from(!goes_on));
        changes.push(held.change(*partition, step));
    }
    changes
}

fn has_budget(env: &LeaderEnv<'_>, budget: &mut TransferBudget, held: &Configuration, to: Move) -> bool {
    let (Move::Add(to) | Move::HandOver(to) | Move::Drop(to)) = to;
    let is_present = |node: &NodeId| env.present.contains(node);
    let from = held.primary_node().filter(is_present);
    from.is_some_and(|from| is_present(&to) && budget.take(from, to))
}
