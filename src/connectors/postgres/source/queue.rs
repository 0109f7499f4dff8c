//! The output queue of a replication stream. It skips the records that were read before, and keeps those of held [`Versions`].

use super::versions::Versions;
use crate::{
    decode::Mapping,
    source::{Decoded, Item},
};
use embergrid_base::types::Offset;
use embergrid_core::partition::RecordOp;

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

    /// Makes the held versions final. A label that is true in its row's last version was never taken back.
    pub(super) fn release_versions(&mut self, mapping: &Mapping) {
        let Some(first) = self.versions.first() else { return };
        self.versions.release(&mut self.items);
        for item in self.items.iter_mut().rev().take_while(|item| item.offset >= first) {
            if let Ok(Some(Decoded { op: RecordOp::Replace(new), .. })) = &mut item.decoded {
                let new = &mut **new;
                let row = &new.row;
                new.revoked.retain(|at| !mapping.is_true(row, usize::from(*at)));
            }
        }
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
