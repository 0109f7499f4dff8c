//! The former definitions of a binding (which scores the rows of a map with a model), whose scores rows may
//! still have.
//!
//! A stored score names the id of the binding that computed it. A change that alters the meaning of the
//! scores, such as other outputs or another expression for a feature, gives the binding a new id. Rows are
//! not scored again for that: a score is kept until a write changes one of its inputs (protocol rule 57). So
//! a binding remembers, for each of its former ids, the columns that it has read and written.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_base::row::Schema;
use embergrid_catalog::FormerBinding;
use embergrid_definitions::expr::{Expr, Scope};
use embergrid_types::{BindingId, KeyKind};

use super::{Compiled, reads::ReadSet};

/// A former definition of a binding, with its columns resolved in the map's present schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Former {
    id: BindingId,
    /// The name of its model.
    model: String,
    /// The score columns that it has written.
    columns: Vec<usize>,
    /// The columns that it has read, and with which versions of its model.
    reads: ReadSet,
}

impl Former {
    /// Resolves the names in a former definition.
    pub(super) fn plan(former: &FormerBinding, key: Option<KeyKind>, schema: &Schema) -> Former {
        let mut reads = ReadSet::default();
        for (source, versions) in &former.sources {
            // The text of a feature is the name of a column, or else an expression.
            match schema.column(source).or_else(|| schema.column(source.trim())) {
                Some(column) => reads.add([column], versions),
                None => match Expr::parse(source, &Scope::feature(schema, key)) {
                    Ok(expression) => reads.add(expression.columns(), versions),
                    // It reads a column that was dropped. Its other inputs are unknown, so they may be any.
                    Err(_) => reads.add(0..schema.data_columns(), versions),
                },
            }
        }

        let columns = former.columns.iter().filter_map(|name| schema.column(name)).collect();
        Former { id: former.id, model: former.model.clone(), columns, reads }
    }

    /// Whether this definition has written all the score columns that the `present` one writes.
    pub fn covers(&self, present: &Compiled) -> bool {
        present.outputs.iter().all(|output| self.columns.contains(&output.column))
    }

    /// Whether this `version` of its model has read a column that `is_among` accepts.
    pub fn reads_any(&self, version: u32, is_among: impl Fn(usize) -> bool) -> bool {
        self.reads.has_any(|versions| versions.contains(&version), is_among)
    }
}

impl Compiled {
    /// The binding's former definition with this id.
    #[inline]
    pub fn former(&self, id: BindingId) -> Option<&Former> {
        self.former.iter().find(|former| former.id == id)
    }

    /// Whether the id is the binding's own, or that of one of its former definitions.
    #[inline]
    pub fn has_had(&self, id: BindingId) -> bool {
        self.id == id || self.former(id).is_some()
    }

    /// Whether both bindings count the same stored scores as their own, and know the same inputs of them.
    ///
    /// Comparing revision numbers cannot tell this. When a new revision begins to serve a part of the rows on
    /// trial (a canary), the stable revision counts its scores as its own too, but keeps its number.
    pub(crate) fn owns_like(&self, other: &Compiled) -> bool {
        self.former == other.former && self.reads == other.reads
    }

    /// The name of the binding's model under an id that it [has had](Self::has_had).
    pub fn model_under(&self, id: BindingId) -> &str {
        match self.former(id) {
            Some(former) => &former.model,
            None => &self.model.name,
        }
    }

    /// The binding's score columns under an id that it [has had](Self::has_had).
    pub fn columns_under(&self, id: BindingId) -> impl Iterator<Item = usize> + '_ {
        // At most one of the two slices has elements. Chaining them gives both cases the same iterator type.
        let outputs = if id == self.id { &self.outputs[..] } else { &[] };
        let former_columns: &[usize] = match self.former(id) {
            Some(former) => &former.columns,
            None => &[],
        };
        outputs.iter().map(|output| output.column).chain(former_columns.iter().copied())
    }
}
