//! The changes of a partition's configuration that its replicas propose to the control group.
//!
//! Only the control group, a Raft group, changes which replicas hold a partition, and in which roles. But
//! some facts are known only at the replicas, such as that a new one has caught up, or that a backup hangs.
//! They report these as a [`Proposal`], which applies only if the configuration has not changed meanwhile.
//!
//! Two terms recur. A replica is *unverified* from a start from disk until it has been compared with the
//! other copies. A *former holder* is a node that has left the partition but kept its copy.

use embergrid_catalog::{Offer, Step};
use embergrid_types::{JoinId, NodeId, Position};

/// A change of the configuration that is asked of the control group. It comes from the primary, unless the
/// variant says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Proposal {
    /// The replica has every committed entry: it joins the in-sync set, which must acknowledge every entry.
    Admit {
        /// A learner whose copy is complete, or a removed replica that has missed no commit.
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
    /// This unverified primary goes on without waiting any longer for the copies that are silent.
    Waive {
        /// The end of its log.
        end: Position,
    },
    /// The replica has restarted without entries that it had acknowledged: it is removed.
    RemoveStale {
        /// The replica.
        join: JoinId,
    },
    /// From a former holder whose answer a primary did not wait for (`Waive`): its commit point, which shows
    /// whether the partition has gone on without committed entries.
    Compare {
        /// The former holder.
        node: NodeId,
        /// The last entry that it knows to be committed.
        committed: Position,
    },
    /// From a former holder, when no replica is in sync: the copy from which the partition could be
    /// recovered.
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
