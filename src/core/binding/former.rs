//! Former definitions of a binding, whose scores rows may still have (protocol rule 57).

use embergrid_base::row::Schema;
use embergrid_catalog::FormerBinding;
use embergrid_definitions::expr::{Expr, Scope};
use embergrid_types::{BindingId, KeyKind};

use super::{Compiled, reads::ReadSet};

/// A former definition, with its columns by index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Former {
    id: BindingId,
    model: String,
    columns: Vec<usize>,
    /// The columns that it has read, and with which versions.
    reads: ReadSet,
}

impl Former {
    /// None if it no longer fits the schema. Its scores are then treated like those of a deleted binding.
    pub(super) fn plan(former: &FormerBinding, key: Option<KeyKind>, schema: &Schema) -> Option<Former> {
        let mut reads = ReadSet::default();
        for (source, versions) in &former.sources {
            match schema.column(source).or_else(|| schema.column(source.trim())) {
                Some(column) => reads.add([column], versions),
                None => {
                    reads.add(Expr::parse(source, &Scope::feature(schema, key)).ok()?.columns(), versions)
                }
            }
        }
        let columns = former.columns.iter().filter_map(|name| schema.column(name)).collect();
        Some(Former { id: former.id, model: former.model.clone(), columns, reads })
    }

    /// Whether it has written all columns that this definition writes.
    pub fn covers(&self, present: &Compiled) -> bool {
        present.outputs.iter().all(|output| self.columns.contains(&output.column))
    }

    /// Whether this version of its model has read one of some columns.
    pub fn reads_any(&self, version: u32, is_among: impl Fn(usize) -> bool) -> bool {
        self.reads.has_any(|versions| versions.contains(&version), is_among)
    }
}

impl Compiled {
    /// Its former definition with this id.
    #[inline]
    pub fn former(&self, id: BindingId) -> Option<&Former> {
        self.former.iter().find(|former| former.id == id)
    }

    /// Whether the id is its own, or that of one of its former definitions.
    #[inline]
    pub fn has_had(&self, id: BindingId) -> bool {
        self.id == id || self.former(id).is_some()
    }

    /// Whether both own the same stored scores, and know the same inputs of them. A canary adds its own
    /// without a new revision.
    pub(crate) fn owns_like(&self, other: &Compiled) -> bool {
        self.former == other.former && self.reads == other.reads
    }

    /// The name of the model under an id that it [has had](Self::has_had).
    pub fn model_under(&self, id: BindingId) -> &str {
        self.former(id).map_or(&*self.model.name, |former| former.model.as_str())
    }

    /// The score columns under an id that it [has had](Self::has_had).
    pub fn columns_under(&self, id: BindingId) -> impl Iterator<Item = usize> + '_ {
        let outputs = if id == self.id { &self.outputs[..] } else { &[] };
        let former = self.former(id).map_or(&[][..], |former| &former.columns[..]);
        outputs.iter().map(|output| output.column).chain(former.iter().copied())
    }
}
