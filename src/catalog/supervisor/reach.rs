//! The members that a node reaches, as its heartbeats report them.
//!
//! A node *reaches* another if heartbeats pass between them in both directions. By comparing the reports of
//! all nodes, the link monitor tells a bad link between two live nodes from the failure of a node.

use embergrid_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::{limits::MAX_NODES, state::Catalog};

/// A set of members, as one bit for each member of a catalog in the order of their ids.
///
/// Every node sends it to every other node twenty times a second, so a list of ids would be too long in a
/// large cluster. The default value [fits](Self::fits) no catalog.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reach {
    /// A hash of the members' ids. With other members, the bits would name other nodes.
    members_hash: u64,
    bits: [u64; MAX_NODES.div_ceil(64)],
}

impl Reach {
    /// The members of `catalog` for which `is_reached` holds.
    pub(super) fn new(catalog: &Catalog, is_reached: impl Fn(NodeId) -> bool) -> Self {
        let mut reach = Reach { members_hash: members_hash(catalog), ..Reach::default() };
        for (index, member) in catalog.members().take(MAX_NODES).enumerate() {
            if is_reached(member.node.id) {
                reach.bits[index / 64] |= 1 << (index % 64);
            }
        }
        reach
    }

    /// Whether the report was made for the members of this catalog.
    pub(super) fn fits(&self, catalog: &Catalog) -> bool {
        self.members_hash == members_hash(catalog)
    }

    /// Whether the set has the member at this index of a catalog that [fits](Self::fits).
    pub(super) fn contains(&self, index: usize) -> bool {
        self.bits.get(index / 64).is_some_and(|word| word & (1 << (index % 64)) != 0)
    }
}

/// FNV-1a over whole ids, which are random numbers.
fn members_hash(catalog: &Catalog) -> u64 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for member in catalog.members() {
        hash = (hash ^ member.node.id.0).wrapping_mul(0x0100_0000_01b3);
    }
    hash
}
