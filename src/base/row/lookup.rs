//! Completes keys that lack their affinity: a join with one scan over the keys of a map.

use std::collections::BTreeMap;

use super::Schema;
use crate::types::{Key, Result};

/// Whether the schema has an affinity column, and the key no value of it.
pub fn lacks_affinity(schema: &Schema, key: &Key) -> bool {
    schema.affinity().is_some() && key.affinity().is_none()
}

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
pub struct KeyLookup(BTreeMap<Key, Found>);

impl KeyLookup {
    /// Looks for those of the keys that [lack their affinity](lacks_affinity); none if all are complete.
    pub fn new<'a>(schema: &Schema, keys: impl Iterator<Item = &'a Key>) -> Option<Self> {
        let wanted = keys.filter(|key| lacks_affinity(schema, key)).map(|key| (key.clone(), Found::Absent));
        Some(KeyLookup(wanted.collect())).filter(|lookup| !lookup.0.is_empty())
    }

    /// Takes the key of a stored row.
    pub fn offer(&mut self, stored: Key) -> Result<()> {
        if let Some(found) = self.0.get_mut(&Key::new(stored.payload(), None)?) {
            *found = if *found == Found::Absent { Found::One(stored) } else { Found::Ambiguous };
        }
        Ok(())
    }

    /// The row of a key, after every stored one was offered once. A key that was complete stays as it is.
    pub fn find(&self, key: &Key) -> Found {
        self.0.get(key).cloned().unwrap_or_else(|| Found::One(key.clone()))
    }
}
