//! The part of a partition's configuration that tracks old copies on disk (protocol rules 40 to 42, and 46).
//!
//! A node that leaves the in-sync set (the replicas that have every committed entry) keeps its copy, and is
//! recorded as a [`FormerHolder`]. When it returns, it only has to catch up. If the partition loses all its
//! in-sync replicas, each former holder makes an [`Offer`], and the newest copy begins the next *generation*:
//! a new history of the partition, which may lack rows.
//!
//! A primary that has restarted from disk is *unverified* until it has compared its log with the other
//! copies. If it gives up waiting for one, it has *waived* that copy, which may later turn out to have
//! committed entries that the partition lacks: a [`Divergence`].
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeMap;

use embergrid_types::{Epoch, NodeId, Position, Seq};
use serde::{Deserialize, Serialize};

use super::configuration::Configuration;
use crate::state::Catalog;

/// A node that was removed from the in-sync set and keeps its copy, to catch up from or to be recovered from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerHolder {
    /// The node.
    pub node: NodeId,
    /// The partition is not known to have committed without it, so its copy may be the newest. A recovery
    /// waits for it.
    pub is_awaited: bool,
    /// Its offer for a recovery, made once no replica is in sync.
    pub offer: Option<Offer>,
    /// Set while its copy may have diverged. The node then gets no replica of the partition, which would
    /// overwrite that copy.
    pub divergence: Option<Divergence>,
}

/// The state of a copy that an unverified primary has waived (protocol rule 46).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Divergence {
    /// The primary's log ended here, and the copy is yet to be compared with that.
    Possible(Position),
    /// The copy has committed entries that the partition lacks. An operator has to decide.
    Found,
}

impl FormerHolder {
    /// Whether its copy has committed entries that the partition lacks.
    pub fn has_diverged(&self) -> bool {
        self.divergence == Some(Divergence::Found)
    }
}

impl Catalog {
    /// The nodes whose copies have committed entries that their partitions lack, with the number of those
    /// partitions.
    pub fn diverged(&self) -> BTreeMap<NodeId, usize> {
        let mut nodes = BTreeMap::new();
        for former in self.configurations.iter().flat_map(|configuration| &configuration.former) {
            if former.has_diverged() {
                *nodes.entry(former.node).or_default() += 1;
            }
        }
        nodes
    }
}

/// The copy that a former holder offers for a recovery. Better ones are greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Offer {
    /// The node has no copy.
    Nothing,
    /// The copy's log ends at this position.
    UpTo(Position),
}

/// The point at which a generation began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GenerationStart {
    /// The sequence number before its first entry.
    pub seq: Seq,
    /// The end of the log whose rows it has inherited; none if it began empty.
    pub inherited: Option<Position>,
}

impl Configuration {
    /// The position before the first entry of the generation.
    pub fn first_position(&self) -> Position {
        Position { generation: self.generation, epoch: Epoch(0), seq: self.start.seq }
    }

    /// The node, if it is a former holder.
    pub fn former_holder(&self, node: NodeId) -> Option<&FormerHolder> {
        self.former.iter().find(|former| former.node == node)
    }

    /// Whether the node keeps a copy that must not be overwritten.
    pub fn protects_copy(&self, node: NodeId) -> bool {
        self.former_holder(node).is_some_and(|former| former.divergence.is_some())
    }

    /// Whether any node keeps a [protected copy](Self::protects_copy).
    pub fn has_protected_copy(&self) -> bool {
        self.former.iter().any(|former| self.protects_copy(former.node))
    }

    /// Whether the primary has restarted from a stale data directory, and so must hear from all other copies
    /// before it serves, however long that takes.
    pub fn is_primary_distrusted(&self) -> bool {
        self.distrusted == Some(self.primary)
    }

    /// Whether a distrusted primary waits for the copy of this node.
    pub fn needs_copy_of(&self, node: NodeId) -> bool {
        let is_eligible = self.eligible.iter().any(|replica| replica.node == node);
        self.is_primary_distrusted()
            && (is_eligible || self.former_holder(node).is_some_and(|former| former.is_awaited))
    }

    /// Whether the partition waits for the node to report its copy.
    pub fn awaits_offer(&self, node: NodeId) -> bool {
        self.is_lost() && self.former_holder(node).is_some_and(|former| former.offer.is_none())
    }

    /// Records a node as a former holder: it leaves the in-sync set and keeps its copy.
    pub(crate) fn add_former_holder(&mut self, node: NodeId) {
        self.remove_former_holder(node);
        self.former.push(FormerHolder { node, is_awaited: true, offer: None, divergence: None });
    }

    /// Stops tracking the node's copy, which is obsolete.
    pub(crate) fn remove_former_holder(&mut self, node: NodeId) {
        self.former.retain(|former| former.node != node);
    }
}
