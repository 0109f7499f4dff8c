//! Row ages for `max_idle`, as in the CLOCK algorithm: a sweep raises a row's age, and an access resets it.
//!
//! An access reads no clock and allocates nothing. Ages are not replicated: they belong to one tenure of a
//! primary.

use hashbrown::HashTable;
use parking_lot::Mutex;

use super::KeyHash;

/// The number of sweeps that have passed each row since its last access. Rows of age 0 have no entry.
#[derive(Default)]
pub(super) struct Ages(Mutex<HashTable<(KeyHash, u8)>>);

impl Ages {
    pub(super) fn of(&self, hash: KeyHash) -> u8 {
        self.0.lock().find(hash.0, |(other, _)| *other == hash).map_or(0, |(_, age)| *age)
    }

    /// Raises a row's age by one, and returns it.
    pub(super) fn raise(&self, hash: KeyHash) -> u8 {
        let mut ages = self.0.lock();
        let entry = ages.entry(hash.0, |(other, _)| *other == hash, |(other, _)| other.0);
        let (_, age) = entry.or_insert((hash, 0)).into_mut();
        *age = age.saturating_add(1);
        *age
    }

    pub(super) fn reset(&self, hash: KeyHash) {
        if let Ok(entry) = self.0.lock().find_entry(hash.0, |(other, _)| *other == hash) {
            entry.remove();
        }
    }

    pub(super) fn reset_all(&self) {
        *self.0.lock() = HashTable::new();
    }
}
