//! Selects the window states that a rebuild replaces (protocol rule 91).
//!
//! A *window state* is the stored summary of one entity's events, such as a card's payments, from which its
//! rolling features are read. A *rebuild* is the job that computes such states again from the rows.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeSet;

use embergrid_types::{Key, MapId};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// Some or all window states of a map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebuildScope {
    /// The ids under which the states are stored: the map's own, or those of its [sections](MapId::section),
    /// which keep windows over further entities, such as the merchant.
    pub ids: Vec<MapId>,
    /// The hashes of the entities; empty for all.
    hashes: BTreeSet<u64>,
}

impl RebuildScope {
    /// The most entities that a job can name.
    pub const MAX_ENTITIES: usize = 1_000;

    /// The window states of these entities, or of all if there are none.
    pub fn new(ids: Vec<MapId>, entities: &[Key]) -> Self {
        RebuildScope { ids, hashes: entities.iter().map(|entity| xxh3_64(entity.packed())).collect() }
    }

    /// The number of entities that it names; none if it has all.
    pub fn entities(&self) -> Option<usize> {
        if self.hashes.is_empty() { None } else { Some(self.hashes.len()) }
    }

    /// Replaces the hashes with placeholders, and keeps only their number. After an erasure, a hash would
    /// still let someone confirm a guess of the entity.
    pub(crate) fn redact(&mut self) {
        self.hashes = (0..self.hashes.len() as u64).collect();
    }

    /// Whether it has the window state under this packed key.
    pub fn contains(&self, id: MapId, entity: &[u8]) -> bool {
        self.ids.contains(&id) && (self.hashes.is_empty() || self.hashes.contains(&xxh3_64(entity)))
    }
}
