//! Planned restarts (protocol rule 48): the cluster waits for a node instead of copying its replicas
//! elsewhere.
//!
//! The node hands over its primaries and leaves the in-sync sets (the replicas that every commit waits for),
//! but keeps its copies on disk. Its place in each partition is reserved, so that it only has to catch up
//! when it is back.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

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
    /// The run of the node that stops. Each start begins a new incarnation.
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
    pub(crate) fn awaits_restart(&self, configuration: &Configuration) -> bool {
        let Some(Restart { node, .. }) = self.restart else { return false };
        let has_left =
            configuration.former_holder(node).is_some() && configuration.replica_at(node).is_none();
        let can_commit = configuration.in_sync.len() >= usize::from(self.min_in_sync);
        has_left && !configuration.protects_copy(node) && can_commit && !Mutant::CopiesDuringRestart.is_on()
    }

    /// Whether a partition needs another replica before the restarting node stops, because it could not
    /// commit without one.
    pub(crate) fn blocks_restart(&self, configuration: &Configuration) -> bool {
        let is_stopping = |node| self.is_restarting(node) && !self.stays(node);
        if !configuration.in_sync.iter().any(|replica| is_stopping(replica.node)) {
            return false;
        }

        // A hand-over comes first, where there is a backup to take the role.
        let staying = configuration.in_sync.iter().filter(|replica| self.stays(replica.node)).count();
        if staying > 0 && configuration.primary_node().is_some_and(is_stopping) {
            return false;
        }

        staying < usize::from(self.min_in_sync) && configuration.learners.is_empty()
    }
}
