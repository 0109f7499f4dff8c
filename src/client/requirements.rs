//! Decoding requirements: the schema and the bindings that the description of a map needs for an answer.

use embergrid_base::row::written_under;
use embergrid_types::SchemaId;
use smallvec::SmallVec;

use super::Description;
use crate::wire::v1;

/// The latest schema and the bindings that some rows or scores refer to.
#[derive(Default)]
pub(super) struct Requirements {
    /// It means nothing for a plain map.
    schema: Option<SchemaId>,
    bindings: SmallVec<[u32; 4]>,
}

impl Requirements {
    pub(super) fn of_rows<'a>(rows: impl IntoIterator<Item = &'a v1::Stored>) -> Self {
        let mut all = Requirements::default();
        rows.into_iter().for_each(|row| all.add_row(row));
        all
    }

    pub(super) fn of_writes<'a>(writes: impl IntoIterator<Item = &'a v1::Written>) -> Self {
        let mut all = Requirements::default();
        for written in writes {
            written.old.iter().for_each(|old| all.add_row(old));
            all.schema = all.schema.max(Some(SchemaId(written.context_schema)));
            for score in &written.scores {
                all.schema = all.schema.max(Some(SchemaId(score.schema)));
                all.add_binding(score.binding);
            }
        }
        all
    }

    fn add_row(&mut self, row: &v1::Stored) {
        self.schema = self.schema.max(written_under(&row.value));
        row.lineage.iter().for_each(|from| self.add_binding(from.binding));
    }

    fn add_binding(&mut self, id: u32) {
        if !self.bindings.contains(&id) {
            self.bindings.push(id);
        }
    }

    /// Whether the description has that schema, or a later one.
    pub(super) fn has_schema(&self, description: &Description) -> bool {
        description.schema.as_ref().is_none_or(|known| Some(known.id()) >= self.schema)
    }

    /// Whether it has all bindings. Even the latest description lacks those that were deleted.
    pub(super) fn has_bindings(&self, description: &Description) -> bool {
        self.bindings.iter().all(|id| description.binding(*id).is_some())
    }
}
