//! Changes the columns of a packed row that the grid fills, and their [marks](super::layout).

use super::{
    Builder, MAX_COLUMNS, MAX_ROW_BYTES, RowRef, Scalar, Schema, Writer,
    builder::{mark, store, too_long},
    convert,
    layout::{Layout, Span},
};
use crate::types::{Error, Result};

/// Spare capacity for short texts, such as a decision and its rule.
const SPARE_BYTES: usize = 48;

/// A copy of a packed row that is being changed. It costs one copy of the row, and a store for each value.
#[derive(Debug)]
pub struct Editor<'s> {
    schema: &'s Schema,
    /// The row without its marks.
    bytes: Vec<u8>,
    marks: [u8; MAX_COLUMNS / 8],
    /// The length of the prefix of `marks` that may have bits set.
    marks_len: usize,
}

impl<'s> Editor<'s> {
    /// Copies a row. One that is older than `schema` is repacked, and the columns that it did not have stay missing.
    ///
    /// # Errors
    /// `internal` if `schema` does not read the row; `invalid` if it is too long under `schema`.
    #[inline]
    pub fn new(schema: &'s Schema, row: &[u8]) -> Result<Self> {
        let row = RowRef::trusted(schema, row)?;
        let (values, marks) = row.bytes().split_at(row.bytes().len() - row.marks().len());
        let mut editor =
            Editor { schema, bytes: Vec::new(), marks: [0; _], marks_len: marks.len().min(MAX_COLUMNS / 8) };
        editor.marks.iter_mut().zip(marks).for_each(|(own, byte)| *own = *byte);
        if row.schema_id() == schema.id() && values.len() >= schema.layout().variable_at {
            editor.bytes = Vec::with_capacity(values.len() + SPARE_BYTES);
            editor.bytes.extend_from_slice(values);
        } else {
            editor.repack(row)?;
        }
        Ok(editor)
    }

    #[cold]
    fn repack(&mut self, row: RowRef<'_>) -> Result<()> {
        let mut builder = Builder::of(self.schema, Writer::Grid);
        for (at, value) in row.values().enumerate().filter(|(_, value)| !value.is_null()) {
            builder.set(at, value)?;
        }
        self.bytes = builder.finish_partial()?;
        let columns = self.schema.columns();
        self.mark((0..columns.len()).filter(|at| !columns[*at].is_score && row.lacks(*at)));
        Ok(())
    }

    /// Sets a column, and clears its mark.
    ///
    /// # Errors
    /// `invalid` if the column cannot hold the value.
    #[inline]
    pub fn set(&mut self, at: usize, value: Scalar<'_>) -> Result<()> {
        let (Some(column), Some(slot)) = (self.schema.columns().get(at), self.schema.slot(at)) else {
            return Err(Error::invalid(format!(
                "there is no column {at} in {}",
                self.schema.columns().len()
            )));
        };
        let (value, layout) = (convert::fit(column, value, None)?, self.schema.layout());
        match slot.span() {
            Span::Fixed { at, len } => store(&mut self.bytes[layout.fixed_at + at..][..len], value),
            // A later value may shorten a row that is too long by now.
            Span::Variable { .. } if self.bytes.len() > 2 * MAX_ROW_BYTES => {
                return Err(too_long(self.bytes.len()));
            }
            Span::Variable { index } => splice(&mut self.bytes, layout, index, value)
                .ok_or_else(|| Error::internal("the offsets of a row are out of bounds"))?,
        }
        mark(&mut self.bytes, slot.rank(), value.is_null());
        self.marks[slot.rank() / 8] &= !(1 << (slot.rank() % 8));
        Ok(())
    }

    /// [Sets](Self::set) several columns.
    pub fn set_all(&mut self, values: &[(usize, Scalar<'_>)]) -> Result<()> {
        values.iter().try_for_each(|(at, value)| self.set(*at, *value))
    }

    /// Marks columns as missing, or score columns as stale. Their values stay.
    pub fn mark(&mut self, columns: impl IntoIterator<Item = usize>) {
        columns.into_iter().filter_map(|at| self.schema.slot(at)).for_each(|slot| {
            self.marks[slot.rank() / 8] |= 1 << (slot.rank() % 8);
            self.marks_len = self.marks_len.max(slot.rank() / 8 + 1);
        });
    }

    /// Makes columns null and missing. The errors are those of [`set`](Self::set).
    pub fn unset(&mut self, columns: impl IntoIterator<Item = usize>) -> Result<()> {
        columns.into_iter().try_for_each(|at| self.set(at, Scalar::Null).map(|()| self.mark([at])))
    }

    /// Copies columns with their marks from a row that the same schema reads. The errors are those of [`set`](Self::set).
    pub fn copy(&mut self, from: RowRef<'_>, columns: impl IntoIterator<Item = usize>) -> Result<()> {
        let has_marks = has_marks(from);
        columns.into_iter().try_for_each(|at| {
            self.set(at, from.value(at))?;
            if has_marks && (from.is_stale(at) || (!self.schema.columns()[at].is_score && from.lacks(at))) {
                self.mark([at]);
            }
            Ok(())
        })
    }

    /// The packed row.
    ///
    /// # Errors
    /// `invalid` if it is too long.
    #[inline]
    pub fn finish(mut self) -> Result<Vec<u8>> {
        if let Some(last) = self.marks[..self.marks_len].iter().rposition(|byte| *byte != 0) {
            self.bytes.extend_from_slice(&self.marks[..=last]);
        }
        if self.bytes.len() > MAX_ROW_BYTES { Err(too_long(self.bytes.len())) } else { Ok(self.bytes) }
    }
}

/// A copy of `row` with these columns [set](Editor::set).
pub fn with_scores(schema: &Schema, row: &[u8], scores: &[(usize, Scalar<'_>)]) -> Result<Vec<u8>> {
    let mut editor = Editor::new(schema, row)?;
    editor.set_all(scores)?;
    editor.finish()
}

/// A copy of `row` in which the `known` values are [set](Editor::set), and the rest of `columns` are missing.
pub fn with_known(
    schema: &Schema,
    row: &[u8],
    columns: impl Iterator<Item = usize>,
    known: &[(usize, Scalar<'_>)],
) -> Result<Vec<u8>> {
    let mut editor = Editor::new(schema, row)?;
    editor.mark(columns);
    editor.set_all(known)?;
    editor.finish()
}

/// The packed result of an update of `before`. A written column that is null in it is missing if `takes_missing` says that it has
/// come from a value which `before` lacks.
///
/// # Errors
/// `invalid` if the row gets too long.
pub fn keep_missing(
    before: RowRef<'_>,
    after: Vec<u8>,
    takes_missing: impl Fn(usize) -> bool,
) -> Result<Vec<u8>> {
    if !has_marks(before) {
        return Ok(after);
    }
    let schema = before.schema();
    let (row, mut editor) = (RowRef::trusted(schema, &after)?, Editor::new(schema, &after)?);
    editor.mark((0..schema.data_columns()).filter(|at| row.is_null(*at) && takes_missing(*at)));
    editor.finish()
}

/// Whether a row has marks, or would get some if it were repacked.
fn has_marks(row: RowRef<'_>) -> bool {
    !row.marks().is_empty() || row.schema_id() != row.schema().id()
}

/// The bytes of a value in the variable section.
fn variable_bytes(value: Scalar<'_>) -> &[u8] {
    match value {
        Scalar::Str(text) => text.as_bytes(),
        Scalar::Bytes(bytes) => bytes,
        _ => &[],
    }
}

/// Replaces an element of the variable section. None if the row is malformed.
fn splice(row: &mut Vec<u8>, layout: &Layout, index: usize, value: Scalar<'_>) -> Option<()> {
    let new = variable_bytes(value);
    let (head, variable) = row.split_at_mut(layout.variable_at);
    let (before, ends) = head[layout.offsets_at..].as_chunks_mut().0.split_at_mut(index);
    let offset = |end: &[u8; 4]| u32::from_le_bytes(*end) as usize;
    let start = before.last().map_or(0, offset);
    let old = variable.get(start..offset(ends.first()?))?.len();
    for end in ends {
        *end = ((offset(end) + new.len()).checked_sub(old)? as u32).to_le_bytes();
    }
    let at = layout.variable_at + start;
    row.splice(at..at + old, new.iter().copied());
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        row::{Column, Kind, check, samples},
        types::SchemaId,
    };

    #[test]
    fn fixed_and_variable_scores_leave_the_rest_alone() {
        let schema = samples::schema();
        let bytes = samples::row(&schema);
        let before = RowRef::new(&schema, &bytes).unwrap();
        for scores in [
            &[(10, Scalar::F64(0.25))][..],
            &[(10, Scalar::F32(0.25)), (11, Scalar::Str("benign"))],
            &[(11, Scalar::Str(""))],
        ] {
            let scored = with_scores(&schema, &bytes, scores).unwrap();
            let after = RowRef::new(&schema, &scored).unwrap();
            assert!(before.values().zip(after.values()).take(10).all(|(a, b)| a == b));
            for (i, value) in scores {
                let expected = if *i == 10 { Scalar::F32(0.25) } else { *value };
                assert_eq!(after.value(*i), expected);
            }
            let cleared: Vec<_> = scores.iter().map(|(i, _)| (*i, Scalar::Null)).collect();
            assert_eq!(with_scores(&schema, &scored, &cleared).unwrap(), bytes);
        }
    }

    #[test]
    fn a_score_of_another_type_is_refused() {
        let schema = samples::schema();
        let error = with_scores(&schema, &samples::row(&schema), &[(10, Scalar::Str("x"))]).unwrap_err();
        assert_eq!(error.message, "the column `score` is f32: \"x\" is of another type");
    }

    #[test]
    fn a_mark_outlasts_other_changes_and_ends_with_a_value() {
        let schema = samples::schema();
        let bytes = samples::row(&schema);
        let mut editor = Editor::new(&schema, &bytes).unwrap();
        editor.set(10, Scalar::F32(0.5)).unwrap();
        editor.mark([0, 10]);
        let marked = with_scores(&schema, &editor.finish().unwrap(), &[(11, Scalar::Str("benign"))]).unwrap();
        let row = RowRef::new(&schema, &marked).unwrap();
        assert_eq!(
            [0, 1, 10].map(|at| (row.lacks(at), row.is_stale(at))),
            [(true, false), (false, false), (false, true)]
        );
        assert!(check(&schema, row, Writer::Grid).unwrap_err().message.contains("marked as missing"));
        let cleared = [(0, row.value(0)), (10, Scalar::Null), (11, Scalar::Null)];
        assert_eq!(with_scores(&schema, &marked, &cleared).unwrap(), bytes);
        for marks in [&[1, 0][..], &[0, 0x80], &[0, 0, 1]] {
            assert!(RowRef::new(&schema, &[&bytes, marks].concat()).is_err(), "{marks:?}");
        }
    }

    #[test]
    fn a_column_that_is_newer_than_its_row_is_missing_until_it_is_assigned() {
        let columns = ["a", "b", "c"].map(|name| Column::new(name, Kind::Str).nullable());
        let first = Schema::new(SchemaId(1), columns[..1].to_vec()).unwrap();
        let schema = first.evolve(SchemaId(2), columns.to_vec()).unwrap();
        let [old, new] = [&first, &schema].map(|schema| Builder::new(schema).finish().unwrap());
        let missing = |row: &[u8]| [0, 1, 2].map(|at| RowRef::new(&schema, row).unwrap().is_missing(at));
        assert_eq!(
            [missing(&old), missing(&with_scores(&schema, &old, &[]).unwrap())],
            [[false, true, true]; 2]
        );
        let updated = keep_missing(RowRef::new(&schema, &old).unwrap(), new, |at| at == 2).unwrap();
        assert_eq!(missing(&updated), [false, false, true]);
    }
}
