//! The part of a configuration that is about disks: former holders, and the recovery from their copies
//! (protocol rules 40 to 42).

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
    /// While there is one, the node gets no replica of the partition, which would overwrite its copy.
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
        let former = self.configurations.iter().flat_map(|held| &held.former);
        former
            .filter(|former| former.has_diverged())
            .for_each(|former| *nodes.entry(former.node).or_default() += 1);
        nodes
    }
}

/// The copy that a former holder offers for a recovery. Better ones are greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Offer {
    /// It has none.
    Nothing,
    /// Its log ends here.
    UpTo(Position),
}

/// The point at which a generation began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GenerationStart {
    /// The seq before its first entry.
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

    /// Whether the primary must hear from all other copies before it serves, however long that takes.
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

    /// The node leaves the in-sync set and keeps its copy.
    pub(crate) fn remember(&mut self, node: NodeId) {
        self.forget(node);
        self.former.push(FormerHolder { node, is_awaited: true, offer: None, divergence: None });
    }

    /// Marks the node's copy as obsolete.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.former.retain(|former| former.node != node);
    }
}
