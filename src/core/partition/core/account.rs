//! The status report of a partition: its size, its backlogs, and how far the other replicas lag behind.
//!
//! Only the primary can make the report, because only it tracks the other replicas.

use embergrid_types::{NodeId, PartitionId, Position, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Core, role::Role};
use crate::partition::{delivery::outbox::Backlog, replication::peers::PeerState, scores::requests::Ticket};

/// The status of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The partition.
    pub partition: PartitionId,
    /// The position of the last committed entry.
    pub position: Position,
    /// Partition time as of that entry.
    pub time: Timestamp,
    /// The number of rows, in all maps.
    pub rows: u64,
    /// Its events that wait for their delivery to other partitions.
    pub backlog: Backlog,
    /// The number of its scores that wait for their reasons, the features that explain them.
    pub pending_reasons: u64,
    /// Whether its replicas hold different rows, with no majority on the primary's side.
    pub differs: bool,
    /// The other replicas.
    pub others: Vec<Progress>,
}

/// The replication progress of another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Its node.
    pub node: NodeId,
    /// Replication lag: the number of entries that it has not acknowledged.
    pub lag: u64,
    /// The number of rows that were copied to it so far. `None` unless it is a learner that is being filled.
    pub copied: Option<u64>,
}

impl Core {
    /// Whether this replica still waits for the scores that it has requested under `ticket`. If not, they
    /// need not be computed.
    pub fn wants(&self, ticket: Ticket) -> bool {
        matches!(&self.role, Role::Primary(primary) if primary.score_requests.is_valid(ticket))
    }

    /// The status of the partition, or `None` unless this replica is its primary.
    pub fn account(&self) -> Option<Account> {
        let Role::Primary(primary) = &self.role else { return None };

        let store = &self.state.store;
        let end = self.end().seq;
        let others = primary.peers.all.iter().map(|peer| Progress {
            node: peer.replica.node,
            lag: end.0.saturating_sub(peer.acked.0),
            copied: match &peer.state {
                PeerState::Filling(sender) => Some(sender.copied()),
                _ => None,
            },
        });

        Some(Account {
            partition: self.partition(),
            position: self.position(),
            time: self.state.time,
            rows: store.maps().map(|map| store.len(map) as u64).sum(),
            backlog: self.backlog(),
            pending_reasons: primary.pending_reasons() as u64,
            differs: self.differs(),
            others: others.collect(),
        })
    }
}
