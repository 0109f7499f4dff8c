//! Completes keys that lack their affinity, the part of a key that decides its partition.
//!
//! A bulk update may name a payment by its id alone, without its card, so its partition is unknown. The
//! caller then scans the keys of the map once, and offers each to a [`KeySearch`], which matches them by id.

use std::collections::BTreeMap;

use embergrid_types::{Key, Result};

/// The rows that a key may mean.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// No row has its id.
    Absent,
    /// The complete key of the only one.
    One(Key),
    /// Rows of different affinities have its id.
    Ambiguous,
}

/// Keys without their affinity, and the stored ones that match them so far.
#[derive(Debug)]
pub struct KeySearch(BTreeMap<Key, Found>);

impl KeySearch {
    /// The most keys that one request looks for in a map's archive.
    pub const MAX_ARCHIVED: usize = 10_000;

    /// Looks for those of the keys that have no affinity; none if all have one.
    pub fn new<'a>(keys: impl Iterator<Item = &'a Key>) -> Option<Self> {
        let wanted = keys.filter(|key| key.affinity().is_none()).map(|key| (key.clone(), Found::Absent));
        Some(KeySearch(wanted.collect())).filter(|lookup| !lookup.0.is_empty())
    }

    /// Records the key of a stored row. A stored key without an affinity is an exact match, and wins over all
    /// other rows with the same id.
    pub fn offer(&mut self, stored: Key) -> Result<()> {
        let Some(found) = self.0.get_mut(&Key::new(stored.payload(), None)?) else { return Ok(()) };
        if *found == Found::Absent || stored.affinity().is_none() {
            *found = Found::One(stored);
        } else if !matches!(&*found, Found::One(key) if key.affinity().is_none()) {
            *found = Found::Ambiguous;
        }
        Ok(())
    }

    /// The keys that no offered key has matched.
    pub fn absent(&self) -> Vec<Key> {
        self.0.iter().filter(|(_, found)| **found == Found::Absent).map(|(key, _)| key.clone()).collect()
    }

    /// The row of a key, after every stored one was offered once. A key that was complete stays as it is.
    pub fn find(&self, key: &Key) -> Found {
        self.0.get(key).cloned().unwrap_or_else(|| Found::One(key.clone()))
    }
}
