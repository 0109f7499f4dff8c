//! Changes a packed row in place, to fill in the columns that the grid computes: aggregates over earlier
//! rows, values read from other partitions, and the scores of models.
//!
//! An [`Editor`] also maintains the row's *missing flags*, a bitmap at the end of the
//! [layout](super::layout). A flag says that a column should have a value that could not be had, which is not
//! the same as an ordinary null. On a score column it says that the score is *stale*: it was kept although
//! its inputs have changed.

use embergrid_types::{Error, Result};

use super::{
    Builder, Kind, RowRef, Scalar, Schema, Writer,
    builder::{blank, mark, store, too_long},
    convert,
    layout::{HEADER_BYTES, Layout, Slot, Span},
};

/// Spare capacity for short texts, such as a decision and its rule.
const SPARE_BYTES: usize = 48;

/// A packed row that is being changed in place.
#[derive(Debug)]
pub struct Editor<'s> {
    schema: &'s Schema,
    layout: &'s Layout,
    /// The row. Until [`finish`](Self::finish), its missing flags may end with zero bytes.
    bytes: Vec<u8>,
    /// The offset of the missing flags.
    missing_flags_at: usize,
}

impl<'s> Editor<'s> {
    /// Copies a row. One that is older than `schema` is repacked, and the columns that it did not have stay
    /// missing.
    ///
    /// # Errors
    /// `internal` if `schema` does not read the row; `invalid` if it is too long under `schema`.
    #[inline]
    pub fn new(schema: &'s Schema, row: &[u8]) -> Result<Self> {
        let row = RowRef::trusted(schema, row)?;
        let Some(missing_flags_at) = missing_flags_at(row) else {
            std::hint::cold_path();
            return Editor::repack(schema, row);
        };
        let mut bytes = Vec::with_capacity(row.bytes().len() + SPARE_BYTES);
        bytes.extend_from_slice(row.bytes());
        Ok(Editor { schema, layout: schema.layout(), bytes, missing_flags_at })
    }

    /// Takes the row out of a buffer, without a copy. Returns `None`, and leaves the buffer as it is, if the
    /// row has to be repacked.
    #[inline]
    pub fn take(schema: &'s Schema, row: &mut Vec<u8>) -> Option<Self> {
        let missing_flags_at = missing_flags_at(RowRef::trusted(schema, row).ok()?)?;
        Some(Editor { schema, layout: schema.layout(), bytes: std::mem::take(row), missing_flags_at })
    }

    /// A row of nulls.
    pub fn blank(schema: &'s Schema) -> Self {
        Editor {
            schema,
            layout: schema.layout(),
            bytes: blank(schema),
            missing_flags_at: schema.layout().variable_at,
        }
    }

    /// Packs a row again, in the layout of `schema`. That is the schema which reads the row, or one that has
    /// further columns after those. Columns that the row does not have stay missing.
    ///
    /// # Errors
    /// `invalid` if the row is too long under `schema`.
    #[inline(never)]
    pub fn repack(schema: &'s Schema, row: RowRef<'_>) -> Result<Self> {
        let mut builder = Builder::of(schema, Writer::Grid);
        builder.copy_all(row)?;
        let bytes = builder.finish_partial()?;

        // A row without flags lacks only the columns that its own schema does not have.
        let first_unchecked = if has_missing_flags(row) { 0 } else { row.schema().columns().len() };

        let columns = schema.columns();
        let is_flagged = |at: &usize| row.is_stale(*at) || (!columns[*at].is_score && row.lacks(*at));
        let mut editor = Editor { schema, layout: schema.layout(), missing_flags_at: bytes.len(), bytes };
        editor.mark((first_unchecked..columns.len()).filter(is_flagged));
        Ok(editor)
    }

    /// Sets a column, and clears its missing flag.
    ///
    /// # Errors
    /// `invalid` if the column cannot hold the value.
    pub fn set(&mut self, at: usize, value: Scalar<'_>) -> Result<()> {
        self.set_inlined(at, &value)
    }

    #[inline(always)]
    fn set_inlined(&mut self, at: usize, value: &Scalar<'_>) -> Result<()> {
        // A column that takes every value of its type needs no conversion and no check of its range.
        let Some(slot) = self.schema.slots().get(at).filter(|slot| slot.is_unconstrained) else {
            return self.set_checked(at, *value);
        };

        match *value {
            Scalar::F64(number) if matches!(slot.kind, Kind::F64) => self.store(slot, number.to_le_bytes()),
            Scalar::I64(number) if matches!(slot.kind, Kind::I64) => self.store(slot, number.to_le_bytes()),
            Scalar::F32(number) if matches!(slot.kind, Kind::F32) => self.store(slot, number.to_le_bytes()),
            Scalar::Bool(flag) if matches!(slot.kind, Kind::Bool) => self.store(slot, [flag.into()]),
            _ if value.kind().is_none_or(|kind| kind == slot.kind) => return self.set_fitting(*slot, *value),
            _ => return self.set_checked(at, *value),
        }
        Ok(())
    }

    /// Writes a value of a fixed width, and clears its null bit and its missing flag.
    #[inline(always)]
    fn store<const N: usize>(&mut self, slot: &Slot, value: [u8; N]) {
        let row = &mut self.bytes[..];
        let start = self.layout.fixed_at + slot.at();
        let byte = slot.rank() / 8;
        let others = !(1 << (slot.rank() % 8));

        row[start..start + N].copy_from_slice(&value);
        row[HEADER_BYTES + byte] &= others;
        if let Some(missing_flags) = row.get_mut(self.missing_flags_at + byte) {
            *missing_flags &= others;
        }
    }

    /// Sets a column after converting the value to its type and checking its range.
    fn set_checked(&mut self, at: usize, value: Scalar<'_>) -> Result<()> {
        let (Some(column), Some(slot)) = (self.schema.columns().get(at), self.schema.slot(at)) else {
            return Err(Error::invalid(format!(
                "there is no column {at} in {}",
                self.schema.columns().len()
            )));
        };
        self.set_fitting(slot, convert::fit(column, value, None)?)
    }

    /// Stores a value that is known to fit its column.
    fn set_fitting(&mut self, slot: Slot, value: Scalar<'_>) -> Result<()> {
        match slot.span() {
            Span::Fixed { at, len } => store(&mut self.bytes[self.layout.fixed_at + at..][..len], value),
            // A row that is too long by now may be shortened by a later value, so the exact limit is checked
            // only in `finish`.
            Span::Variable { .. } if self.missing_flags_at > 2 * self.schema.max_row_bytes() => {
                return Err(too_long(self.schema, self.missing_flags_at));
            }
            Span::Variable { index } => {
                let missing_flags = self.bytes.len() - self.missing_flags_at;
                splice(&mut self.bytes, self.layout, index, value)
                    .ok_or_else(|| Error::internal("the offsets of a row are out of bounds"))?;
                self.missing_flags_at = self.bytes.len().saturating_sub(missing_flags);
            }
        }

        mark(&mut self.bytes, slot.rank(), value.is_null());
        if let Some(missing_flags) = self.bytes.get_mut(self.missing_flags_at + slot.rank() / 8) {
            *missing_flags &= !(1 << (slot.rank() % 8));
        }
        Ok(())
    }

    /// [Sets](Self::set) several columns.
    pub fn set_all(&mut self, values: &[(usize, Scalar<'_>)]) -> Result<()> {
        for (at, value) in values {
            self.set_inlined(*at, value)?;
        }
        Ok(())
    }

    /// [Sets](Self::set) the `known` ones among `columns`, and marks the others as missing. `known` has no
    /// other column, and none twice.
    pub fn set_known(
        &mut self,
        columns: impl ExactSizeIterator<Item = usize>,
        known: &[(usize, Scalar<'_>)],
    ) -> Result<()> {
        if known.len() < columns.len() {
            self.mark(columns);
        }
        self.set_all(known)
    }

    /// Marks columns as missing, or score columns as stale. Their values stay.
    pub fn mark(&mut self, columns: impl IntoIterator<Item = usize>) {
        for slot in columns.into_iter().filter_map(|at| self.schema.slot(at)) {
            self.missing_flags()[slot.rank() / 8] |= 1 << (slot.rank() % 8);
        }
    }

    /// Marks all rolling features, context and computed columns as missing.
    pub fn mark_derived(&mut self) {
        let derived = self.schema.derived().bitmap();
        for (missing_flags, derived) in self.missing_flags().iter_mut().zip(derived) {
            *missing_flags |= derived;
        }
    }

    /// The missing flags, extended so that they have a bit for every column.
    #[inline]
    fn missing_flags(&mut self) -> &mut [u8] {
        self.bytes.resize(self.missing_flags_at + self.layout.slots.div_ceil(8), 0);
        &mut self.bytes[self.missing_flags_at..]
    }

    /// Makes columns null and missing. The errors are those of [`set`](Self::set).
    pub fn unset(&mut self, columns: impl IntoIterator<Item = usize>) -> Result<()> {
        columns.into_iter().try_for_each(|at| self.set(at, Scalar::Null).map(|()| self.mark([at])))
    }

    /// Copies columns with their missing flags from a row that the same schema reads. The errors are those of
    /// [`set`](Self::set).
    pub fn copy(&mut self, from: RowRef<'_>, columns: impl IntoIterator<Item = usize>) -> Result<()> {
        let has_missing_flags = has_missing_flags(from);
        let cells = from.cells();

        columns.into_iter().try_for_each(|at| {
            match self.schema.slots().get(at) {
                Some(slot @ Slot { kind: Kind::I64 | Kind::F64, is_unconstrained: true, .. })
                    if let Some(bytes) = cells.bytes::<8>(*slot) =>
                {
                    self.store(slot, bytes)
                }
                _ => self.set(at, from.value(at))?,
            }
            if has_missing_flags
                && (from.is_stale(at) || (!self.schema.columns()[at].is_score && from.lacks(at)))
            {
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
        // In the canonical form, the missing flags have no trailing zero bytes.
        while self.bytes.len() > self.missing_flags_at
            && self.bytes.pop_if(|missing_flags| *missing_flags == 0).is_some()
        {}
        if self.bytes.len() > self.schema.max_row_bytes() {
            return Err(too_long(self.schema, self.bytes.len()));
        }
        Ok(self.bytes)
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

/// Carries missing flags over from the row `before` to `after`, the packed result of updating it. A data
/// column that is null in `after` is flagged if `takes_missing` says that its value has come from one that
/// `before` lacks.
///
/// # Errors
/// `invalid` if the row gets too long.
pub fn keep_missing(
    before: RowRef<'_>,
    after: Vec<u8>,
    takes_missing: impl Fn(usize) -> bool,
) -> Result<Vec<u8>> {
    if !has_missing_flags(before) {
        return Ok(after);
    }

    let schema = before.schema();
    let row = RowRef::trusted(schema, &after)?;
    let mut editor = Editor::new(schema, &after)?;
    editor.mark((0..schema.data_columns()).filter(|at| row.is_null(*at) && takes_missing(*at)));
    editor.finish()
}

/// The offset of the missing flags of a row; `None` unless it has the present layout.
#[inline]
fn missing_flags_at(row: RowRef<'_>) -> Option<usize> {
    Some(row.bytes().len() - row.missing_flags().len())
        .filter(|at| row.schema_id() == row.schema().id() && *at >= row.schema().layout().variable_at)
}

/// Whether a row has missing flags, or would get some if it were repacked.
fn has_missing_flags(row: RowRef<'_>) -> bool {
    row.has_missing_flags() || row.schema_id() != row.schema().id()
}

/// The bytes of a value in the variable section.
fn variable_bytes(value: Scalar<'_>) -> &[u8] {
    match value {
        Scalar::Str(text) => text.as_bytes(),
        Scalar::Bytes(bytes) => bytes,
        Scalar::List(list) => list.as_bytes(),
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

    // The end offsets of this element and of all later ones move by the change in length.
    for end in ends {
        *end = ((offset(end) + new.len()).checked_sub(old)? as u32).to_le_bytes();
    }

    // Appending grows the row. If the element is not at the end of the row, the bytes after it move, and it
    // is copied into its place.
    let at = layout.variable_at + start;
    let before = row.len();
    let after = row.len() + new.len() - old;
    row.extend_from_slice(new);
    if at < before {
        row.copy_within(at + old..before, at + new.len());
        row[at..at + new.len()].copy_from_slice(new);
        row.truncate(after);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use embergrid_types::SchemaId;

    use super::*;
    use crate::row::{Column, Kind, check, samples};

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
    fn a_score_of_another_type_is_rejected() {
        let schema = samples::schema();
        let error = with_scores(&schema, &samples::row(&schema), &[(10, Scalar::Str("x"))]).unwrap_err();
        assert_eq!(error.message, "the column `score` is f32: \"x\" is of another type");
    }

    #[test]
    fn a_missing_flag_outlasts_other_changes_and_ends_with_a_value() {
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
        for missing_flags in [&[1, 0][..], &[0, 0x80], &[0, 0, 1]] {
            assert!(RowRef::new(&schema, &[&bytes, missing_flags].concat()).is_err(), "{missing_flags:?}");
        }
    }

    #[test]
    fn a_column_that_is_newer_than_its_row_is_missing_until_it_is_assigned() {
        let columns = ["a", "b", "c"].map(|name| Column::new(name, Kind::Str).nullable());
        let first = Schema::new(SchemaId(1), columns[..1].to_vec()).unwrap();
        let schema = first.evolve(SchemaId(2), columns.to_vec(), &[]).unwrap();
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
