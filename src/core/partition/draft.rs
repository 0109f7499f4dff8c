//! The buffer in which the stages of a write build its row.
//!
//! A row arrives as packed bytes, and several stages add values to it: features, context, scores, decisions.
//! A [`Draft`] lets them all edit one buffer, instead of copying the row at each stage.

use std::{mem, ops::Deref};

use bytes::Bytes;
use embergrid_base::row::{Editor, MAX_COLUMNS, MAX_ROW_BYTES, Scalar, Schema};
use embergrid_types::Result;

/// A packed row, copied on write: the first edit copies the bytes of the request, and later ones change that
/// copy in place.
#[derive(Debug)]
pub(crate) enum Draft {
    /// A request or a score task may hold these bytes too.
    Shared(Bytes),
    /// The draft is the only owner of these bytes.
    Owned(Vec<u8>),
}

impl Draft {
    /// Returns a reference-counted handle of the row. The next edit needs no copy if the handle has been
    /// dropped by then.
    pub(crate) fn share(&mut self) -> Bytes {
        match self {
            Draft::Shared(row) => row.clone(),
            Draft::Owned(row) => {
                let row = Bytes::from(mem::take(row));
                *self = Draft::Shared(row.clone());
                row
            }
        }
    }

    /// Changes the row. `growth` is an upper bound of the bytes that `change` adds to its texts.
    ///
    /// # Errors
    /// `invalid` if the row would get too long, which leaves it unchanged. If `change` itself fails, the row
    /// may keep a part of its edits.
    #[inline]
    pub(crate) fn edit(
        &mut self,
        schema: &Schema,
        growth: usize,
        change: impl FnOnce(&mut Editor<'_>) -> Result<()>,
    ) -> Result<()> {
        let taken = self.buffer(growth).and_then(|row| Editor::take(schema, row));
        let is_in_place = taken.is_some();
        let mut editor = match taken {
            Some(editor) => editor,
            None => Editor::new(schema, self)?,
        };

        let result = change(&mut editor);

        // An editor that works in place has taken the draft's buffer, and must give it back even after an
        // error. A failed copy is simply dropped.
        if is_in_place || result.is_ok() {
            *self = Draft::Owned(editor.finish()?);
        }
        result
    }

    /// Sets columns. The errors are those of [`edit`](Self::edit).
    pub(crate) fn set_all(&mut self, schema: &Schema, values: &[(usize, Scalar<'_>)]) -> Result<()> {
        self.edit(schema, text_bytes(values), |editor| editor.set_all(values))
    }

    /// The buffer, if it may be edited in place: it has no other owner, and `growth` more bytes cannot make
    /// the row too long.
    fn buffer(&mut self, growth: usize) -> Option<&mut Vec<u8>> {
        if let Draft::Shared(row) = self
            && row.is_unique()
        {
            *self = Draft::Owned(mem::take(row).into());
        }

        // A packed row ends with up to one flag bit for each column, which an edit may add too.
        match self {
            Draft::Owned(row) if row.len() + growth + MAX_COLUMNS / 8 <= MAX_ROW_BYTES => Some(row),
            _ => None,
        }
    }
}

/// An upper bound of the bytes that these values add to a row. Only texts, byte strings and lists make it
/// longer.
pub(crate) fn text_bytes(values: &[(usize, Scalar<'_>)]) -> usize {
    let bytes = values.iter().map(|(_, value)| match value {
        Scalar::Str(text) => text.len(),
        Scalar::Bytes(bytes) => bytes.len(),
        Scalar::List(list) => list.as_bytes().len(),
        _ => 0,
    });
    bytes.sum()
}

impl From<Vec<u8>> for Draft {
    fn from(row: Vec<u8>) -> Self {
        Draft::Owned(row)
    }
}

impl Deref for Draft {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Draft::Shared(row) => row,
            Draft::Owned(row) => row,
        }
    }
}

#[cfg(test)]
mod tests {
    use embergrid_base::row::{Column, Kind, RowRef};
    use embergrid_types::SchemaId;

    use super::*;

    fn draft() -> (Schema, Draft) {
        let schema =
            Schema::new(SchemaId(1), vec![Column::score("a", Kind::Str), Column::score("b", Kind::Str)])
                .unwrap();
        let row = Editor::blank(&schema).finish().unwrap();
        (schema, row.into())
    }

    #[test]
    fn a_row_is_copied_only_while_it_is_shared() {
        let (schema, mut draft) = draft();
        let held = draft.share();
        draft.set_all(&schema, &[(1, Scalar::Str("y"))]).unwrap();
        assert!(RowRef::new(&schema, &held).unwrap().is_null(1));

        let address = draft.share().as_ptr();
        draft.set_all(&schema, &[(0, Scalar::Str("x"))]).unwrap();
        assert_eq!(draft.as_ptr(), address);
        assert!(RowRef::new(&schema, &draft).unwrap().values().eq(["x", "y"].map(Scalar::Str)));
    }

    #[test]
    fn a_row_that_would_get_too_long_stays_as_it_is() {
        let (schema, mut draft) = draft();
        let half = "x".repeat(MAX_ROW_BYTES / 2);
        let before = draft.to_vec();
        draft.set_all(&schema, &[0, 1].map(|at| (at, Scalar::Str(&half)))).unwrap_err();
        assert_eq!(*draft, before);
    }
}
