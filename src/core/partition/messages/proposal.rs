//! The changes of a partition's configuration that its replicas propose to the control group.

use embergrid_catalog::{Offer, Step};
use embergrid_types::{JoinId, NodeId, Position};

/// A change of the configuration that a primary asks the control group for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Proposal {
    /// The replica has everything: it becomes a member of the in-sync set.
    Admit {
        /// A filled learner, or an eligible replica.
        join: JoinId,
    },
    /// The replica does not respond, or cannot be filled: it is removed.
    Remove {
        /// The replica.
        join: JoinId,
    },
    /// The appointed backup replaces this primary.
    HandOver {
        /// The backup.
        join: JoinId,
    },
    /// The rows of the replica differ from those of the majority: it is removed for good.
    Expel {
        /// The backup.
        join: JoinId,
    },
    /// The copy on a node has more than this unverified primary, and becomes the primary.
    Yield {
        /// The node.
        node: NodeId,
        /// Whether this primary lacks committed entries.
        is_stale: bool,
    },
    /// This unverified primary goes on without the copies that are silent.
    Waive {
        /// The end of its log.
        end: Position,
    },
    /// The replica has restarted without entries that it had acknowledged: it is removed.
    RemoveStale {
        /// The replica.
        join: JoinId,
    },
    /// A former holder that was waived tells its commit point. It does not come from a primary.
    Compare {
        /// The former holder.
        node: NodeId,
        /// The last entry that it knows to be committed.
        committed: Position,
    },
    /// A former holder tells what it has. It does not come from a primary.
    Offer {
        /// The former holder.
        node: NodeId,
        /// Its copy.
        offer: Offer,
    },
}

impl Proposal {
    /// The change as the control group applies it.
    pub fn step(self) -> Step {
        match self {
            Proposal::Admit { join } => Step::Admit { join },
            Proposal::Remove { join } => Step::Remove { join },
            Proposal::HandOver { join } => Step::HandOver { join },
            Proposal::Expel { join } => Step::Expel { join },
            Proposal::Yield { node, is_stale } => Step::Yield { node, is_stale },
            Proposal::Waive { end } => Step::Waive { end },
            Proposal::RemoveStale { join } => Step::RemoveStale { join },
            Proposal::Compare { node, committed } => Step::Compare { node, committed },
            Proposal::Offer { node, offer } => Step::Offer { node, offer },
        }
    }
}
