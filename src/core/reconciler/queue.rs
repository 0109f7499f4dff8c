//! The queue between the reconciler, which turns the changes of a replication stream into records, and the
//! source that sends them to the map.
//!
//! It skips the records that were read before, since a stream starts again at the beginning of a transaction.
//! It also holds back the records whose values a later change of their transaction may still replace: see
//! [`Versions`].

use embergrid_types::Offset;

use super::{Mapped, versions::Versions};

/// The records that were decoded and not yet taken.
pub struct Queue<I> {
    /// The records, in the order of their offsets. Those from the first held version on are not final.
    pub items: Vec<I>,
    pub(super) versions: Versions,
    /// The records up to this offset were read before the queue was created.
    start: Offset,
    /// The stream has been read up to this offset, and has no further records up to there.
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

    /// Counts a change of this size. Returns whether the held versions have waited for too many changes or
    /// bytes, so that the caller must release them before it handles this one.
    pub fn count_change(&mut self, bytes: usize) -> bool {
        self.versions.count(bytes)
    }

    /// Makes the held versions final. This is due at the commit of their transaction at the latest.
    pub fn release_versions(&mut self) {
        self.versions.release(&mut self.items);
    }

    /// Takes the records that are final. Also returns the offset up to which the caller now has all records.
    pub fn take(&mut self) -> (Vec<I>, Offset) {
        let Some(first_held) = self.versions.first() else {
            return (std::mem::take(&mut self.items), self.reached);
        };

        let final_count = self.items.partition_point(|item| item.offset() < first_held);
        let final_items = self.items.drain(..final_count).collect();

        // The caller has everything before the first held record. An index is at least 1, so the subtraction
        // is safe. If the stream has started again within a transaction, that record may be before `start`.
        let before_held = Offset { minor: first_held.minor - 1, ..first_held };
        (final_items, self.start.max(before_held))
    }
}
