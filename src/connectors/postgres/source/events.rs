//! The events of a transaction, held back until its commit, so that windows count the values that it has committed.
//!
//! An update amends the insert of its key, and stays a record too. So no offset depends on what was held.

use embergrid_base::types::{Key, Offset};

/// The most changes, and their bytes, for which an event waits.
const MAX_CHANGES: usize = 1024;
const MAX_BYTES: usize = 1 << 20;

/// The inserts of the present transaction that an update may still amend.
#[derive(Default)]
pub(super) struct HeldEvents {
    inserts: Vec<(Key, Offset)>,
    changes: usize,
    bytes: usize,
}

impl HeldEvents {
    /// Counts a change, from the first insert on.
    pub(super) fn count(&mut self, bytes: usize) {
        if self.inserts.is_empty() {
            return;
        }
        (self.changes, self.bytes) = (self.changes + 1, self.bytes + bytes);
        if self.changes > MAX_CHANGES || self.bytes > MAX_BYTES {
            self.release();
        }
    }

    pub(super) fn hold(&mut self, key: Key, offset: Offset) {
        self.inserts.push((key, offset));
    }

    /// Forgets the insert of a row that has lost its key.
    pub(super) fn forget(&mut self, key: &Key) {
        self.inserts.retain(|(held, _)| held != key);
    }

    pub(super) fn release(&mut self) {
        self.inserts.clear();
        (self.changes, self.bytes) = (0, 0);
    }

    /// The offset of the insert of a key.
    pub(super) fn find(&self, key: &Key) -> Option<Offset> {
        self.inserts.iter().rev().find(|(held, _)| held == key).map(|(_, offset)| *offset)
    }

    /// The offset from which on records have to wait.
    pub(super) fn first(&self) -> Option<Offset> {
        self.inserts.first().map(|(_, offset)| *offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_transaction_releases_its_events() {
        let (mut events, key) = (HeldEvents::default(), Key::from(1_i64));
        for (changes, bytes) in [(MAX_CHANGES, 1), (1, MAX_BYTES)] {
            events.hold(key.clone(), Offset::new(7));
            (0..changes).for_each(|_| events.count(bytes));
            assert_eq!(events.find(&key), Some(Offset::new(7)));
            events.count(1);
            assert_eq!(events.first(), None);
        }
    }
}
