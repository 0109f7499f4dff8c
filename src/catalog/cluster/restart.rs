//! Planned restarts (protocol rule 48): the cluster waits for a node instead of copying its replicas
//! elsewhere.

use embergrid_base::mutant::Mutant;
use embergrid_types::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

use super::configuration::Configuration;
use crate::state::Catalog;

/// A planned restart. There is at most one at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restart {
    /// The node.
    pub node: NodeId,
    /// Its incarnation that stops.
    pub incarnation: Incarnation,
    /// The longest wait for its next incarnation, in milliseconds.
    pub wait_ms: u64,
}

impl Catalog {
    /// Whether the cluster waits for this node to restart.
    pub fn is_restarting(&self, node: NodeId) -> bool {
        self.restart.is_some_and(|restart| restart.node == node)
    }

    /// Whether a partition waits for the restarting node, which has left it. A partition that cannot commit
    /// does not wait.
    pub(crate) fn awaits_restart(&self, held: &Configuration) -> bool {
        let has_left = |node| held.former_holder(node).is_some() && held.replica_at(node).is_none();
        self.restart.is_some_and(|restart| has_left(restart.node) && !held.protects_copy(restart.node))
            && held.in_sync.len() >= usize::from(self.min_in_sync)
            && !Mutant::CopiesDuringRestart.is_on()
    }

    /// Whether a partition needs another replica before the restarting node stops, because it could not
    /// commit without one. A hand-over comes first, where there is a backup to take the role.
    pub(crate) fn blocks_restart(&self, held: &Configuration) -> bool {
        let is_stopping = |node| self.is_restarting(node) && !self.stays(node);
        let staying = held.in_sync.iter().filter(|replica| self.stays(replica.node)).count();
        let hands_over = staying > 0 && held.primary_node().is_some_and(is_stopping);
        held.in_sync.iter().any(|replica| is_stopping(replica.node))
            && staying < usize::from(self.min_in_sync)
            && held.learners.is_empty()
            && !hands_over
    }
}
