//! The output queue of a replication stream. It skips the records that were read before, and keeps those of
//! held [`Versions`].

use embergrid_types::Offset;

use super::{Mapped, versions::Versions};

/// The records that were decoded and not yet taken.
pub struct Queue<I> {
    /// In the order of their offsets. The last ones may not be final.
    pub items: Vec<I>,
    pub(super) versions: Versions,
    /// The records up to here were read before.
    start: Offset,
    /// The stream has no further records up to here.
    pub reached: Offset,
}

impl<I: Mapped> Queue<I> {
    /// A queue for the records after `start`.
    pub(super) fn new(start: Offset) -> Self {
        Queue { items: Vec::new(), versions: Versions::default(), start, reached: start }
    }

    /// Adds a record, unless it was read before.
    pub fn push(&mut self, item: I) {
        if item.offset() > self.reached {
            self.reached = item.offset();
            self.items.push(item);
        }
    }

    /// Notes that the stream has no further records up to an offset.
    pub fn reach(&mut self, offset: Offset) {
        self.reached = self.reached.max(offset);
    }

    /// Counts a change of this size. Returns whether the held versions have waited for too many, and must be
    /// released first.
    pub fn count_change(&mut self, bytes: usize) -> bool {
        self.versions.count(bytes)
    }

    /// Makes the held versions final.
    pub fn release_versions(&mut self) {
        self.versions.release(&mut self.items);
    }

    /// Takes the records that are final, and the offset up to which there are no others.
    pub fn take(&mut self) -> (Vec<I>, Offset) {
        let Some(first) = self.versions.first() else {
            return (std::mem::take(&mut self.items), self.reached);
        };
        let ready = self.items.partition_point(|item| item.offset() < first);
        (self.items.drain(..ready).collect(), self.start.max(Offset { minor: first.minor - 1, ..first }))
    }
}
