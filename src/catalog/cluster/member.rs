//! The members of the cluster: what each node registers when it starts ([`Node`]), and what the control
//! group, the Raft group that replicates the catalog, has decided about it since ([`Member`]).
//!
//! To *drain* a member is to move its partitions to other nodes. That happens before it is stopped, or
//! because of a *bad link*: it and another live node cannot reach each other.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeSet;

use embergrid_types::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

use super::{durability::Durability, format::Format};
use crate::connector::placement::ConnectorSupport;

/// A node, as it registers at its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Its id: chosen at random at its first start, and kept in its data directory.
    pub id: NodeId,
    /// Its name in status reports and logs.
    pub name: String,
    /// Its address for clients.
    pub address: String,
    /// Its address for other nodes.
    pub peer_address: String,
    /// Its zone: a group of nodes that may fail together.
    pub zone: Option<String>,
    /// Its durability setting.
    pub durability: Durability,
    /// The version of its release, such as `0.1.0`.
    pub release: String,
    /// The latest format that its release knows.
    pub format: Format,
    /// A random id of this start, which is stored in its data directory: a directory without it is an older
    /// copy.
    pub start_id: u64,
    /// The connectors that it can run.
    pub connectors: ConnectorSupport,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node as it registered at its last start.
    pub node: Node,
    /// The number of that start, from 1.
    pub incarnation: Incarnation,
    /// Whether it is up.
    pub state: MemberState,
    /// Whether it will be stopped: it hands over its primaries, and gets no new replicas. Those that it has
    /// move to other nodes, unless the cluster waits for its [`Restart`](super::restart::Restart).
    pub draining: bool,
    /// Whether its disk is full or hangs: it has left every partition that has another in-sync replica.
    pub has_disk_fault: bool,
    /// The nodes that it cannot reach, if it is drained because of those bad links (rule 106). Only one end
    /// of a bad link is drained, and the set of the other end stays empty.
    #[serde(default)]
    pub cut_from: BTreeSet<NodeId>,
    /// Whether one of its replicas has lacked committed entries, so that its data directory is an old copy
    /// (rule 46).
    pub is_stale: bool,
}

/// The state of a member, as the control group has decided last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// It sends heartbeats.
    #[default]
    Up,
    /// It has failed. It may still have its rows.
    Down,
}

impl Member {
    /// A member that has just started.
    pub(crate) fn started(node: &Node, incarnation: Incarnation) -> Self {
        Member {
            node: node.clone(),
            incarnation,
            state: MemberState::Up,
            draining: false,
            has_disk_fault: false,
            cut_from: BTreeSet::new(),
            is_stale: false,
        }
    }

    /// Whether it keeps its rows on disk.
    pub fn is_durable(&self) -> bool {
        self.node.durability != Durability::Off
    }

    /// Whether it is up.
    pub fn is_up(&self) -> bool {
        self.state == MemberState::Up
    }

    /// Whether it is up, and not drained because of a bad link to `node`. When `node` changes the catalog, it
    /// waits only for such members.
    pub fn is_up_for(&self, node: NodeId) -> bool {
        self.is_up() && !self.cut_from.contains(&node)
    }

    /// Whether it is drained because of a bad network link.
    pub fn has_link_fault(&self) -> bool {
        !self.cut_from.is_empty()
    }

    /// Whether it may get replicas: it is up, it is not draining, and neither its disk nor a link has a
    /// fault.
    pub fn stays(&self) -> bool {
        self.is_up() && !self.draining && !self.has_disk_fault && !self.has_link_fault()
    }
}
