//! The inputs and effects of the [`Supervisor`](super::Supervisor).
//!
//! The supervisor is a state machine without I/O. Its caller hands in each [`Input`] and carries out the
//! resulting [`Effect`]s. The outcome of a proposal or a confirmation comes back as another input.
//!
//! It detects failed nodes from heartbeats. While its node is the *control leader*, the leader of the Raft
//! group that replicates the catalog, it also proposes changes of placement, and grants leases to primaries
//! that have no backup to grant them one.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_types::{Incarnation, NodeId, PlacementVersion, Result};
use serde::{Deserialize, Serialize};

use super::{MemoryUse, Reach};
use crate::{
    command::{Command, Response},
    state::Catalog,
};

/// An event that a supervisor handles.
///
/// The catalog in an input must be one that was published *after* the event: after the first entry of the
/// leader's Raft term was applied, after the proposal was applied, after the quorum confirmed the leader.
#[derive(Clone, Debug)]
pub enum Input {
    /// A heartbeat of a node. Hand in those of this node itself as well.
    Beacon(Beacon),
    /// Another version of the catalog.
    Catalog(Arc<Catalog>),
    /// The voters of the control group, as this node knows them.
    Voters(BTreeSet<NodeId>),
    /// This node has become the control leader, and the first entry of its Raft term is applied.
    Leading(Arc<Catalog>),
    /// This node is no longer the control leader.
    NotLeading,
    /// The outcome of an [`Effect::Propose`].
    Outcome {
        /// The proposal.
        proposal: ProposalId,
        /// The catalog's response. After an error the outcome is unknown: the proposal may have been
        /// applied, or will be.
        answer: Result<Response>,
        /// The catalog after that.
        catalog: Arc<Catalog>,
    },
    /// The outcome of an [`Effect::Confirm`].
    Confirmed {
        /// The number of the confirmation.
        round: u64,
        /// Whether a quorum confirmed that this node leads.
        confirmed: bool,
        /// The catalog after that.
        catalog: Arc<Catalog>,
    },
    /// Time has passed: see [`super::Supervisor::next_deadline`].
    Tick,
}

/// A heartbeat, which every node sends to every other node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beacon {
    /// The sender.
    pub from: NodeId,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The time at which it was sent, in microseconds on the sender's clock.
    pub sent_us: u64,
    /// Whether the sender receives the heartbeats of the receiver. A node that sends but does not receive (a
    /// one-way partition) counts as failed, because it cannot follow configurations.
    pub hears_you: bool,
    /// The members that the sender reaches.
    pub reach: Reach,
    /// The sender's memory usage. A node without capacity gets no new replicas, and no writes that add bytes.
    pub memory: MemoryUse,
}

/// Identifies a proposal of one supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProposalId(pub u64);

/// An action that the caller carries out for the supervisor.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Propose a command to the control group, and hand back its [`Input::Outcome`].
    Propose {
        /// Comes back with the outcome.
        proposal: ProposalId,
        /// The command.
        command: Box<Command>,
    },
    /// Have a quorum confirm from now on that this node leads, and hand back [`Input::Confirmed`].
    Confirm {
        /// The number of the confirmation; it comes back with the input.
        round: u64,
    },
    /// Send a lease to its holder.
    Grant(Grant),
}

/// A lease for the partitions that a node holds alone. It lasts until
/// [`Settings::lease_us`](super::Settings::lease_us) after the heartbeat was sent.
///
/// The holder may use it once it has applied the placement version below, and only for partitions that it
/// holds alone in the placement that it has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The holder.
    pub to: NodeId,
    /// The holder's incarnation that sent the heartbeat.
    pub incarnation: Incarnation,
    /// The time at which the holder sent the heartbeat, in microseconds on its own clock.
    pub sent_us: u64,
    /// The placement version that the grant is based on.
    pub placement: PlacementVersion,
}
