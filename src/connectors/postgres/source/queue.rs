//! The output queue of a replication stream. It skips the records that were read before, and keeps those of held [`Versions`].

use super::versions::Versions;
use crate::source::Item;
use embergrid_base::types::Offset;

/// The records that were decoded and not yet taken.
pub(super) struct Queue {
    pub(super) items: Vec<Item>,
    pub(super) versions: Versions,
    /// The records up to here were read before.
    start: Offset,
    /// The stream has no further records up to here.
    pub(super) reached: Offset,
}

impl Queue {
    /// A queue for the records after `start`.
    pub(super) fn new(start: Offset) -> Self {
        Queue { items: Vec::new(), versions: Versions::default(), start, reached: start }
    }

    pub(super) fn push(&mut self, item: Item) {
        if item.offset > self.reached {
            self.reached = item.offset;
            self.items.push(item);
        }
    }

    pub(super) fn reach(&mut self, offset: Offset) {
        self.reached = self.reached.max(offset);
    }

    /// Makes the held versions final.
    pub(super) fn release_versions(&mut self) {
        self.versions.release(&mut self.items);
    }

    /// Takes the records that are final, and the offset up to which there are no others.
    pub(super) fn take(&mut self) -> (Vec<Item>, Offset) {
        let Some(first) = self.versions.first() else {
            return (std::mem::take(&mut self.items), self.reached);
        };
        let ready = self.items.partition_point(|item| item.offset < first);
        (self.items.drain(..ready).collect(), self.start.max(Offset { minor: first.minor - 1, ..first }))
    }
}
