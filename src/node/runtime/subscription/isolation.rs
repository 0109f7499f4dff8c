//! Detects that this node is cut off from partitions that other nodes may still read.
//!
//! Such a node ends its clients' subscriptions, so that they resume at another node. A partition whose
//! primary the cluster has marked as down is another matter: no node can read it, so subscriptions report it
//! and go on. Sinks (connectors that export a map's changes) always go on, because they cannot move.

use embergrid_types::{Error, Result};
use parking_lot::Mutex;

use crate::runtime::Grid;

/// The number of consecutive observations, a second apart, after which a node counts as cut off. A node that
/// crashes looks the same until the cluster has marked it as down, which may need an election first.
const OBSERVATIONS: u32 = 3;

/// The recent observations of this node's reach.
#[derive(Debug, Default)]
pub(super) struct Isolation {
    /// The number of consecutive observations that have found the node cut off, and the last finding.
    found: Mutex<Option<(u32, String)>>,
}

impl Isolation {
    /// Makes an observation.
    pub(super) fn observe(&self, grid: &Grid) {
        let finding = find(grid);
        let mut found = self.found.lock();
        let before = found.take().map_or(0, |(count, _)| count);
        *found = finding.map(|finding| (before.saturating_add(1), finding));
    }
}

impl Grid {
    /// Checks that subscribers would not be better off at another node.
    ///
    /// # Errors
    /// `unavailable` if this node has been cut off from a partition for some seconds.
    pub fn check_not_cut_off(&self) -> Result<()> {
        match &*self.inner.shared.subscribers.isolation.found.lock() {
            Some((count, finding)) if *count >= OBSERVATIONS => {
                Err(Error::unavailable(format!("this node cannot serve subscriptions: {finding}"))
                    .hint("resume at another node with the last token; see `embergrid cluster status`"))
            }
            _ => Ok(()),
        }
    }
}

/// Describes how the node is cut off at this moment, if it is.
fn find(grid: &Grid) -> Option<String> {
    let catalog = grid.catalog();
    let observed = grid.inner.shared.observed.load();
    let relays = catalog.relays(grid.me());
    for node in observed.silent.iter().filter(|node| catalog.is_up(**node) && !relays.contains_key(node)) {
        if catalog.configurations().iter().any(|held| held.primary_node() == Some(*node)) {
            let name = &catalog.member(*node)?.node.name;
            return Some(format!("it does not reach the node `{name}`, which leads partitions"));
        }
    }

    // A node that leads every partition has no other primary to miss.
    if grid.leader().is_none() && !grid.holds_lease() {
        return Some("it does not reach a majority of the cluster".to_owned());
    }
    None
}
