//! Windowless rows: a source has stored them without reading the windows, which may hold their own events (protocol rule 97).
//!
//! A model would take their nulls for an entity without a history, so feature extraction refuses them, for writes, late scores
//! and jobs alike. The flag is the mark of [`CREATED`](embergrid_base::row::CREATED) beside a value. A recompute clears it.

use embergrid_base::{
    row::{Editor, RowRef, Scalar},
    types::{Error, Result},
};

use super::Compiled;

/// Whether a row has the flag. `created` is the index of that column.
#[inline]
pub(crate) fn is_windowless(row: RowRef<'_>, created: usize) -> bool {
    !row.is_null(created) && row.lacks(created)
}

/// Sets the column `created` to the version of the row's first write, with or without the flag.
pub(crate) fn set_created(
    editor: &mut Editor<'_>,
    created: usize,
    version: i64,
    is_windowless: bool,
) -> Result<()> {
    editor.set(created, Scalar::I64(version))?;
    editor.mark(is_windowless.then_some(created));
    Ok(())
}

impl Compiled {
    /// The refusal of a windowless row; none if the binding reads no derived column that the row lacks.
    #[cold]
    pub(super) fn windowless_refusal(&self, row: RowRef<'_>) -> Option<Error> {
        let columns = row.schema().columns();
        let missing = self.input_columns().find(|at| columns[*at].is_derived && row.lacks(*at))?;
        Some(Error::invalid(format!(
            "the row lacks `{}`, because its source has stored it without windows: `embergrid job backfill --recompute` computes them and scores it",
            columns[missing].name
        )))
    }
}
