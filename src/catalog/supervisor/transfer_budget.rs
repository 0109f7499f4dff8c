//! Limits the transfers that each node takes part in at one time.

use std::collections::BTreeMap;

use embergrid_types::NodeId;

use super::{LeaderEnv, placement_index::is_being_handed_over};

/// The fills and hand-overs of each node.
pub(super) struct TransferBudget {
    outgoing: BTreeMap<NodeId, usize>,
    incoming: BTreeMap<NodeId, usize>,
    max: usize,
}

impl TransferBudget {
    /// The budget after the transfers of the present placement. A hand-over that waits until replicas are
    /// filled does not count, or it could block those fills. Neither does a fill whose primary is down.
    pub(super) fn of(env: &LeaderEnv<'_>) -> Self {
        let catalog = env.placement.catalog();
        let mut budget = TransferBudget {
            outgoing: BTreeMap::new(),
            incoming: BTreeMap::new(),
            max: env.settings.fills_per_node,
        };
        for configuration in catalog.configurations() {
            let Some(primary) = configuration.primary_node().filter(|node| catalog.is_up(*node)) else {
                continue;
            };
            configuration.learners.iter().for_each(|learner| budget.add(primary, learner.node));
            let successor =
                configuration.successor_node().filter(|_| is_being_handed_over(catalog, configuration));
            successor.into_iter().for_each(|node| budget.add(primary, node));
        }
        budget
    }

    fn add(&mut self, from: NodeId, to: NodeId) {
        *self.outgoing.entry(from).or_default() += 1;
        *self.incoming.entry(to).or_default() += 1;
    }

    /// Takes one more transfer from the budgets of both nodes, if they have any left.
    pub(super) fn take(&mut self, from: NodeId, to: NodeId) -> bool {
        let count = |side: &BTreeMap<NodeId, usize>, node| side.get(&node).copied().unwrap_or_default();
        let fits = count(&self.outgoing, from) < self.max && count(&self.incoming, to) < self.max;
        if fits {
            self.add(from, to);
        }
        fits
    }
}
