//! Rebalancing: spreads partitions evenly over the nodes, and empties the nodes that are draining.
//!
//! A *move* takes up to three steps: a replica is added on the new node, the primary hands over its role if
//! necessary, and the surplus replica is dropped. The catalog plans the next step of each partition. This
//! module chooses the steps that the control leader proposes now, so that rebalancing does not overload any
//! node.

use embergrid_base::topology::Move;

use super::{LeaderEnv, transfer_budget::TransferBudget};
use crate::cluster::configuration::{Configuration, ConfigurationChange};

/// The next steps of moves: to begin, continue or finish them within the limits for the cluster and for each
/// node. Missing replicas are restored first, and no move copies anything meanwhile.
pub(super) fn due(env: &LeaderEnv<'_>, budget: &mut TransferBudget) -> Vec<ConfigurationChange> {
    // Some nodes are about to return to partitions of which they have kept a copy. That changes the balance,
    // so wait for them.
    if !env.placement.returning.is_empty() {
        return Vec::new();
    }

    let catalog = env.placement.catalog();
    let wanted = catalog.replicas_wanted();
    let under_way =
        catalog.configurations().iter().filter(|configuration| configuration.is_moving(wanted)).count();
    let mut free_slots = env.settings.moves.saturating_sub(under_way);

    let mut changes = Vec::new();
    for (partition, planned) in env.placement.moves() {
        let Some(configuration) = catalog.configuration(*partition) else { continue };

        // A new replica waits while any partition lacks one. It also never overwrites an old copy that may
        // have committed entries which the partition lacks.
        if let Move::Add(node) = planned
            && (!env.placement.lacking.is_empty() || configuration.protects_copy(*node))
        {
            continue;
        }

        // A move that is under way needs no further slot. For example, its surplus replica may be the
        // primary, whose role has to be handed over first. A drop transfers nothing, so no limit applies to
        // it.
        let is_under_way = configuration.is_moving(wanted);
        let has_slot = is_under_way || free_slots > 0;
        let is_drop = matches!(planned, Move::Drop(_));
        let may_proceed = is_drop || (has_slot && take_budget(env, budget, configuration, *planned));
        if !may_proceed {
            continue;
        }

        let Some(step) = configuration.step(*planned) else { continue };
        if !is_under_way {
            free_slots = free_slots.saturating_sub(1);
        }
        changes.push(configuration.change(*partition, step));
    }
    changes
}

/// Takes one transfer from the budgets of the primary and of the move's target. Returns false if either node
/// has failed or has no budget left.
fn take_budget(
    env: &LeaderEnv<'_>,
    budget: &mut TransferBudget,
    configuration: &Configuration,
    planned: Move,
) -> bool {
    let (Move::Add(target) | Move::HandOver(target) | Move::Drop(target)) = planned;
    let Some(primary) = configuration.primary_node() else { return false };
    env.present.contains(&primary) && env.present.contains(&target) && budget.take(primary, target)
}
