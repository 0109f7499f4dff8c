//! The column [`COUNTED`]: the entities whose windows have counted a row that has other entities by now.
//!
//! A row that returns to such an entity counts itself in its windows.

use embergrid_base::{
    row::{COUNTED, RowRef, Scalar},
    types::Key,
};
use xxhash_rust::xxh3::xxh3_64;

/// For each section whose entity has changed, its number and 24 bits of the hash of its first entity. That is too few to recover an
/// erased value, and a collision only makes the windows missing.
#[derive(Debug, Default)]
pub(super) struct FirstEntities(Vec<[u8; 4]>);

impl FirstEntities {
    pub(super) fn of(row: RowRef<'_>) -> Self {
        match row.schema().column(COUNTED).map(|at| row.value(at)) {
            Some(Scalar::Bytes(bytes)) => FirstEntities(bytes.as_chunks().0.to_vec()),
            _ => FirstEntities::default(),
        }
    }

    /// Notes that the row leaves an entity.
    pub(super) fn leave(&mut self, section: u8, entity: Option<&Key>) {
        if !self.has_left(section) {
            self.0.push(entry(section, entity));
        }
    }

    /// Whether the row has ever changed its entity.
    pub(super) fn has_left(&self, section: u8) -> bool {
        self.0.iter().any(|[known, ..]| *known == section)
    }

    /// Whether the row's present entity is its first.
    pub(super) fn is_first(&self, section: u8, entity: &Key) -> bool {
        self.0
            .iter()
            .find(|[known, ..]| *known == section)
            .is_none_or(|first| *first == entry(section, Some(entity)))
    }

    /// The value of the column; none if no entity has changed.
    pub(super) fn value(&self) -> Option<Scalar<'_>> {
        (!self.0.is_empty()).then(|| Scalar::Bytes(self.0.as_flattened()))
    }
}

fn entry(section: u8, entity: Option<&Key>) -> [u8; 4] {
    let [a, b, c, ..] = xxh3_64(entity.map_or(&[], Key::packed)).to_le_bytes();
    [section, a, b, c]
}
