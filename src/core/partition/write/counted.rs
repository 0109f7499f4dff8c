//! The column [`COUNTED`]: the entities whose windows have counted a row that has other entities by now.
//!
//! A row that returns to such an entity counts itself in its windows.

use embergrid_base::{
    row::{COUNTED, RowRef, Scalar},
    types::Key,
};
use xxhash_rust::xxh3::xxh3_64;

/// 24 bits of the hash of an entity, or one of the two constants below. A collision only makes the windows missing.
type Fingerprint = [u8; 3];
/// The first entity is erased, and is not the present one.
const ANOTHER: Fingerprint = [0, 0, 0];
/// The first entity is erased, and may be the present one.
const ANY: Fingerprint = [0, 0, 1];

/// For each section whose entity has changed, its number and the fingerprint of its first entity.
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
        match self.get(section) {
            None => self.set(section, fingerprint(entity)),
            Some(ANOTHER) => self.set(section, ANY),
            Some(_) => {}
        }
    }

    /// Drops the fingerprint, which identifies an entity among few values. `present` is the entity that the row has now.
    pub(super) fn erase(&mut self, section: u8, present: Option<&Key>) {
        if self.get(section) != Some(fingerprint(None)) {
            let may_be_first = present.is_some_and(|entity| self.may_be_first(section, entity, present));
            self.set(section, if may_be_first { ANY } else { ANOTHER });
        }
    }

    /// Whether the row has ever changed its entity, or the one that it reads.
    pub(super) fn has_left(&self, section: u8) -> bool {
        self.get(section).is_some()
    }

    /// Whether `entity` may be the row's first. It differs from the `present` one only in a section with `read_by`.
    pub(super) fn may_be_first(&self, section: u8, entity: &Key, present: Option<&Key>) -> bool {
        match self.get(section) {
            None => present == Some(entity),
            Some(ANOTHER) => present != Some(entity),
            Some(first) => first == ANY || first == fingerprint(Some(entity)),
        }
    }

    /// The value of the column; none if no entity has changed.
    pub(super) fn value(&self) -> Option<Scalar<'_>> {
        (!self.0.is_empty()).then(|| Scalar::Bytes(self.0.as_flattened()))
    }

    fn get(&self, section: u8) -> Option<Fingerprint> {
        self.0.iter().find_map(|&[known, first @ ..]| (known == section).then_some(first))
    }

    fn set(&mut self, section: u8, [a, b, c]: Fingerprint) {
        self.0.retain(|[known, ..]| *known != section);
        self.0.push([section, a, b, c]);
    }
}

fn fingerprint(entity: Option<&Key>) -> Fingerprint {
    let [a, b, c, ..] = xxh3_64(entity.map_or(&[], Key::packed)).to_le_bytes();
    [a.max(1), b, c]
}
