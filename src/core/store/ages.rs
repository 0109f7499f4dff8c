//! Row ages, by which the primary finds the rows that have been idle for longer than their map's `max_idle`.
//!
//! As in the CLOCK algorithm, a periodic sweep raises the age of every row, and an access resets it. So an
//! access reads no clock and allocates nothing.
//!
//! Ages are not replicated. They start at 0 whenever a replica becomes the primary, so a failover can make an
//! idle row expire late, but never early.

use hashbrown::HashTable;
use parking_lot::Mutex;

use super::KeyHash;

/// The number of sweeps that have passed each row since its last access, by the hash of the row's key. Rows
/// of age 0 have no entry.
#[derive(Default)]
pub(super) struct Ages(Mutex<HashTable<(KeyHash, u8)>>);

impl Ages {
    pub(super) fn get(&self, hash: KeyHash) -> u8 {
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
