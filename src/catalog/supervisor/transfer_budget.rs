//! Limits the transfers that each node takes part in at one time.
//!
//! A transfer is a *fill*, in which a primary copies a partition to a new replica, or a *hand-over* of the
//! primary's role. After a failure or a join, many partitions need one at once. The control leader computes
//! the budget each time it looks for changes, and leaves for later those that do not fit.

use std::collections::BTreeMap;

use embergrid_types::NodeId;

use super::{LeaderEnv, placement_index::is_being_handed_over};

/// The number of transfers that each node sends and receives, and the limit for either number.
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
            let Some(primary) = configuration.primary_node() else { continue };
            if !catalog.is_up(primary) {
                continue;
            }

            for learner in &configuration.learners {
                budget.add(primary, learner.node);
            }
            if let Some(successor) = configuration.successor_node()
                && is_being_handed_over(catalog, configuration)
            {
                budget.add(primary, successor);
            }
        }
        budget
    }

    fn add(&mut self, from: NodeId, to: NodeId) {
        *self.outgoing.entry(from).or_default() += 1;
        *self.incoming.entry(to).or_default() += 1;
    }

    /// Takes one more transfer from the budgets of both nodes, if they have any left.
    pub(super) fn take(&mut self, from: NodeId, to: NodeId) -> bool {
        let sending = self.outgoing.get(&from).copied().unwrap_or_default();
        let receiving = self.incoming.get(&to).copied().unwrap_or_default();
        if sending >= self.max || receiving >= self.max {
            return false;
        }

        self.add(from, to);
        true
    }
}
