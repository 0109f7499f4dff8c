//! Reads and validates packed rows.
//!
//! A [`RowRef`] reads columns straight from the bytes of a row, whose sections are described in
//! [`layout`](super::layout). Bytes from outside are validated once, by [`RowRef::new`]; after that
//! [`RowRef::trusted`] only finds the layout of the schema version that the row was written under.

#![deny(clippy::indexing_slicing)]

use std::{fmt, ops::Range};

use embergrid_types::{Error, Result, SchemaId};

use super::{
    CONTEXT, Cells, Kind, ListRef, Scalar, Schema, VectorRef,
    builder::too_long,
    layout::{HEADER_BYTES, Layout, Slot, Span, next_bit, set_bits, slot_bit},
};

/// A packed row and the schema that reads it.
///
/// Every read is bounds-checked: bytes that are not a row read as nulls, never out of bounds.
#[derive(Clone, Copy)]
pub struct RowRef<'a> {
    schema: &'a Schema,
    layout: &'a Layout,
    bytes: &'a [u8],
}

impl<'a> RowRef<'a> {
    /// Takes bytes from outside: everything that other code relies on is checked here, once.
    pub fn new(schema: &'a Schema, bytes: &'a [u8]) -> Result<Self> {
        if bytes.len() > schema.max_row_bytes() {
            return Err(too_long(schema, bytes.len()));
        }

        let row = RowRef::trusted(schema, bytes).map_err(|error| Error::invalid(error.message))?;
        row.validate()?;
        Ok(row)
    }

    /// Takes bytes that [`RowRef::new`] has validated, or a [`Builder`](super::Builder) has made. Fails only
    /// if they were written under a schema that `schema` does not read.
    #[inline]
    pub fn trusted(schema: &'a Schema, bytes: &'a [u8]) -> Result<Self> {
        let id = written_under(bytes).ok_or_else(|| malformed("it is shorter than its header"))?;
        let layout = match schema.layout() {
            own if own.schema == id => own,
            _ => schema.layout_of(id).ok_or_else(|| unread(schema, id))?,
        };
        Ok(RowRef { schema, layout, bytes })
    }

    /// The schema that reads it, which may be newer than the one it was written under.
    pub fn schema(&self) -> &'a Schema {
        self.schema
    }

    /// The id of the schema it was written under.
    pub fn schema_id(&self) -> SchemaId {
        self.layout.schema
    }

    /// The packed bytes.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Whether a column of the schema that it was written under has been dropped or widened since.
    #[inline]
    pub fn is_moved(&self) -> bool {
        self.layout.moved.is_some()
    }

    /// The slot of column `i` in this row's layout: see [`Layout::locate`].
    #[inline(always)]
    pub(super) fn slot(&self, i: usize) -> Option<Slot> {
        self.layout.locate(self.schema.slot(i)?)
    }

    /// Whether column `i` is null; so is a column that the schema lacks.
    #[inline]
    pub fn is_null(&self, i: usize) -> bool {
        self.slot(i).is_none_or(|slot| self.is_null_at(slot))
    }

    /// Whether the value of column `i` is missing: the row [lacks](Self::lacks) it, or it is NaN.
    #[inline]
    pub fn is_missing(&self, i: usize) -> bool {
        self.lacks(i) || self.float(i).is_some_and(f64::is_nan)
    }

    /// Whether column `i` should have a value that could not be had: its missing flag is set, it is newer
    /// than the row, or it is a null score.
    ///
    /// Such a column reads as null, or as a substitute, such as the result of `coalesce` in a computed
    /// column.
    #[inline]
    pub fn lacks(&self, i: usize) -> bool {
        let Some((column, slot)) = self.schema.columns().get(i).zip(self.slot(i)) else { return true };
        if column.is_score {
            self.is_null_at(slot)
        } else {
            slot.rank() >= self.layout.slots || self.is_marked(slot)
        }
    }

    /// Whether column `i` holds a score or a decision that was kept although its inputs have changed.
    pub fn is_stale(&self, i: usize) -> bool {
        self.schema
            .columns()
            .get(i)
            .zip(self.slot(i))
            .is_some_and(|(column, slot)| column.is_score && self.is_marked(slot))
    }

    /// Whether column `i` has a value that is not [identical](Scalar::is_identical) to that of another row.
    #[inline]
    pub fn differs(&self, other: &RowRef<'_>, i: usize) -> bool {
        !self.value(i).is_identical(other.value(i))
    }

    /// Whether column `i` was widened to `f64`, and has the value of `exact` as an `f32` would have stored
    /// it.
    pub fn is_rounded_from(&self, exact: &RowRef<'_>, i: usize) -> bool {
        let was_narrow = self.schema.columns().get(i).is_some_and(|column| column.widened_at.is_some());
        match (self.value(i), exact.value(i)) {
            (Scalar::F64(stored), Scalar::F64(exact)) => was_narrow && stored == f64::from(exact as f32),
            _ => false,
        }
    }

    /// The value of column `i`.
    #[inline]
    pub fn value(&self, i: usize) -> Scalar<'a> {
        self.read(i).unwrap_or(Scalar::Null)
    }

    /// Column `i` as numpy's `astype(float64)` casts it; see [`Scalar::as_f64`]. `None` if it is null or no
    /// number.
    #[inline]
    pub fn f64(&self, i: usize) -> Option<f64> {
        self.value(i).as_f64()
    }

    /// Column `i` as numpy's `astype(float32)` casts it; see [`Scalar::as_f32`]. `None` if it is null or no
    /// number.
    #[inline]
    pub fn f32(&self, i: usize) -> Option<f32> {
        self.value(i).as_f32()
    }

    /// Column `i` if it is an `f32` or an `f64`, and not null.
    #[inline]
    pub fn float(&self, i: usize) -> Option<f64> {
        let slot = self.schema.slot(i)?;
        match slot.kind {
            Kind::F32 | Kind::F64 => self.cells().read(slot, slot.kind)?.as_f64(),
            _ => None,
        }
    }

    /// Column `i` as numpy's `astype(int64)` casts it; see [`Scalar::as_i64`]. `None` if it is null or no
    /// number.
    #[inline]
    pub fn i64(&self, i: usize) -> Option<i64> {
        self.value(i).as_i64()
    }

    /// A copy of the row in which the `i64` column `i` has another value, and which keeps its layout. `None`
    /// if the column is null, or the row does not store it as an `i64`.
    pub fn with_i64(&self, i: usize, value: i64) -> Option<Vec<u8>> {
        let slot = self.slot(i)?;
        if slot.kind != Kind::I64 || self.is_null_at(slot) {
            return None;
        }

        let mut bytes = self.bytes.to_vec();
        *bytes.get_mut(self.layout.fixed_at + slot.at()..)?.first_chunk_mut()? = value.to_le_bytes();
        Some(bytes)
    }

    /// The values of all columns in order.
    pub fn values(&self) -> impl Iterator<Item = Scalar<'a>> + use<'a> {
        let row = *self;
        (0..row.schema.columns().len()).map(move |i| row.value(i))
    }

    /// The values of all columns but [internal](super::Column::is_internal) ones, in order, with their names.
    pub fn named_values(&self) -> impl Iterator<Item = (&'a str, Scalar<'a>)> + use<'a> {
        let row = *self;
        let columns = self.schema.columns().iter().enumerate();
        columns
            .filter(|(_, column)| !column.is_internal())
            .map(move |(at, column)| (column.name.as_str(), row.value(at)))
    }

    /// The rolling features, the context with its status, and the computed columns, with their names.
    pub fn features(&self) -> impl Iterator<Item = (&'a str, Scalar<'a>)> + use<'a> {
        let columns = self.schema.columns().iter().zip(self.values());
        columns
            .filter(|(column, _)| column.is_derived && (!column.is_hidden() || column.name == CONTEXT))
            .map(|(column, value)| (column.name.as_str(), value))
    }

    #[inline(always)]
    fn read(&self, i: usize) -> Option<Scalar<'a>> {
        let slot = *self.schema.slots().get(i)?;
        if slot.kind.is_primitive() {
            self.cells().read(slot, slot.kind)
        } else {
            self.read_slice(&self.layout.locate(slot)?)
        }
    }

    /// Reads a text, bytes, a vector or a list.
    fn read_slice(&self, &slot: &Slot) -> Option<Scalar<'a>> {
        let bytes = self.bytes_of(slot)?;
        if self.is_null_at(slot) {
            return None;
        }

        Some(match slot.kind {
            Kind::Str => Scalar::Str(std::str::from_utf8(bytes).ok()?),
            Kind::Vector(_) => Scalar::Vector(VectorRef::from_le_bytes(bytes)),
            Kind::List(_) => Scalar::List(ListRef::trusted(bytes)),
            _ => Scalar::Bytes(bytes),
        })
    }

    /// The bytes of column `i` if it is a text or bytes, and not null. They are not checked for UTF-8 again.
    #[inline]
    pub fn variable_bytes(&self, i: usize) -> Option<&'a [u8]> {
        let slot = self.slot(i)?;
        if !matches!(slot.kind, Kind::Str | Kind::Bytes) || self.is_null_at(slot) {
            return None;
        }
        self.bytes_of(slot)
    }

    /// The bytes of column `i` if it is not null, and the row stores it as a `kind` of fixed width.
    #[inline]
    pub(super) fn fixed_bytes(&self, i: usize, kind: Kind) -> Option<&'a [u8]> {
        let slot = self.slot(i)?;
        if slot.kind != kind || kind.fixed_bytes().is_none() || self.is_null_at(slot) {
            return None;
        }
        self.bytes_of(slot)
    }

    /// The parts of the row that hold its primitive columns.
    #[inline(always)]
    pub fn cells(&self) -> Cells<'a> {
        Cells {
            nulls: self.nulls(),
            fixed: self.bytes.get(self.layout.fixed_at..self.layout.offsets_at).unwrap_or_default(),
            moved: if self.is_moved() { Some(self.layout) } else { None },
        }
    }

    /// Whether any column is marked as missing or stale.
    #[inline]
    pub fn has_missing_flags(&self) -> bool {
        !self.missing_flags().is_empty()
    }

    #[inline]
    fn is_null_at(&self, slot: Slot) -> bool {
        slot.rank() >= self.layout.slots
            || self.bytes.get(HEADER_BYTES..).and_then(|bitmap| slot_bit(bitmap, slot)).unwrap_or(true)
    }

    #[inline]
    fn bytes_of(&self, slot: Slot) -> Option<&'a [u8]> {
        match slot.span() {
            Span::Fixed { at, len } => {
                let start = self.layout.fixed_at + at;
                self.bytes.get(start..start + len)
            }
            Span::Variable { index } => {
                let start = if index == 0 { 0 } else { self.end_of(index - 1)? };
                self.bytes.get(self.layout.variable_at..)?.get(start..self.end_of(index)?)
            }
        }
    }

    /// The null bitmap, if the bytes are that long.
    #[inline]
    pub(super) fn nulls(&self) -> &'a [u8] {
        self.bytes.get(HEADER_BYTES..self.layout.fixed_at).unwrap_or_default()
    }

    /// The bitmap of missing flags, which follows the variable section.
    #[inline]
    pub(super) fn missing_flags(&self) -> &'a [u8] {
        let variable = self.layout.variables().checked_sub(1).and_then(|last| self.end_of(last));
        self.bytes.get(self.layout.variable_at + variable.unwrap_or(0)..).unwrap_or_default()
    }

    /// Whether the missing flag of a column is set.
    #[inline]
    fn is_marked(&self, slot: Slot) -> bool {
        slot_bit(self.missing_flags(), slot).unwrap_or(false)
    }

    /// The end offset of an element of the variable section.
    #[inline]
    fn end_of(&self, index: usize) -> Option<usize> {
        let raw = self.bytes.get(self.layout.offsets_at + 4 * index..)?.first_chunk()?;
        Some(u32::from_le_bytes(*raw) as usize)
    }

    /// Checks that the bytes are a row in its canonical form.
    fn validate(&self) -> Result<()> {
        let layout = self.layout;
        let variable = self
            .bytes
            .len()
            .checked_sub(layout.variable_at)
            .ok_or_else(|| malformed("it is shorter than its fixed part"))?;

        let used_bits = layout.slots % 8;
        if used_bits != 0 && self.nulls().last().is_some_and(|last| last >> used_bits != 0) {
            return Err(malformed("its null bitmap has bits beyond the last column"));
        }

        let mut start = 0;
        for index in 0..layout.variables() {
            let end = self.end_of(index).unwrap_or(usize::MAX);
            if end < start || end > variable {
                return Err(malformed("its offsets are out of order or out of bounds"));
            }
            start = end;
        }

        // Any bytes after the variable section are the missing flags. They have no trailing zero byte, and no
        // bit beyond the last column.
        if start != variable
            && (self.bytes.last() == Some(&0)
                || set_bits(self.missing_flags()).any(|rank| rank >= layout.slots))
        {
            return Err(malformed("it has bytes that belong to no column"));
        }

        if self.is_moved() {
            return self.check_moved_values();
        }
        self.check_nulls()?;
        self.check_values()
    }

    /// Checks the texts and lists of a moved row. It need not be canonical otherwise, because a write never
    /// stores such a row without repacking it.
    #[cold]
    fn check_moved_values(&self) -> Result<()> {
        for slot in self.schema.texts() {
            if let Some(own) = self.layout.locate(*slot)
                && !self.is_null_at(own)
                && self.read_slice(&own).is_none()
            {
                return Err(self.wrong(slot.rank(), "is a str and not UTF-8"));
            }
        }
        self.check_lists()
    }

    /// Checks that each list is well-formed, and has the elements of its column.
    #[inline(never)]
    fn check_lists(&self) -> Result<()> {
        for slot in self.schema.lists() {
            let Some(own) = self.layout.locate(*slot) else { continue };
            if self.is_null_at(own) {
                continue;
            }

            let list = self.bytes_of(own).and_then(ListRef::new);
            if list.is_none_or(|list| Kind::List(list.kind()) != slot.kind) {
                return Err(self.wrong(slot.rank(), &format!("is not a valid {}", slot.kind)));
            }
        }
        Ok(())
    }

    /// Checks that the bytes of each null are zero. A client's row ends with many nulls, so adjacent ones are
    /// checked together.
    fn check_nulls(&self) -> Result<()> {
        let nulls = self.nulls();
        let mut start = next_bit(nulls, 0, true);
        while start < self.layout.slots {
            let end = next_bit(nulls, start, false);
            if self.are_empty(start..end) != Some(true) {
                let rank = (start..end).find(|rank| self.are_empty(*rank..rank + 1) != Some(true));
                return Err(self.wrong(rank.unwrap_or(start), "is null and has bytes"));
            }
            start = next_bit(nulls, end, true);
        }
        Ok(())
    }

    /// Whether the slots of these ranks have only zeros in the fixed section, and nothing in the variable
    /// one.
    #[inline]
    fn are_empty(&self, ranks: Range<usize>) -> Option<bool> {
        // `start..end` are bytes of the fixed section, and `first..last` elements of the variable one.
        let [start, first] = self.schema.start_of(ranks.start)?;
        let [end, last] = self.schema.start_of(ranks.end)?;
        let offset = |index: usize| index.checked_sub(1).map_or(Some(0), |before| self.end_of(before));
        Some(
            self.cells().fixed.get(start..end)?.iter().fold(0, |bits, byte| bits | byte) == 0
                && (first == last || offset(first) == offset(last)),
        )
    }

    /// Checks that bools are 0 or 1, lists well-formed, and texts UTF-8.
    fn check_values(&self) -> Result<()> {
        let fixed = self.cells().fixed;
        if let Some(slot) = self.schema.bools().iter().find(|slot| fixed.get(slot.at()) > Some(&1)) {
            return Err(self.wrong(slot.rank(), "is a bool and neither 0 nor 1"));
        }
        if !self.schema.lists().is_empty() {
            self.check_lists()?;
        }

        // If the whole variable section is ASCII, every text in it is valid UTF-8.
        if self.bytes.get(self.layout.variable_at..).is_some_and(<[u8]>::is_ascii) {
            return Ok(());
        }

        let wrong = self
            .schema
            .texts()
            .iter()
            .find(|slot| !self.is_null_at(**slot) && self.read_slice(slot).is_none());
        match wrong {
            Some(slot) => Err(self.wrong(slot.rank(), "is a str and not UTF-8")),
            None => Ok(()),
        }
    }

    /// The error for the column with this rank. `how` says what is wrong with it.
    #[cold]
    fn wrong(&self, rank: usize, how: &str) -> Error {
        let column = self.schema.at_slot(rank).and_then(|at| self.schema.columns().get(at));
        let name = column.map_or("", |column| column.name.as_str());
        malformed(&format!("the column `{name}` {how}"))
    }
}

/// The id of the schema that a packed row was written under; `None` if it is too short for a row.
pub fn written_under(bytes: &[u8]) -> Option<SchemaId> {
    bytes.first_chunk().map(|raw| SchemaId(u32::from_le_bytes(*raw)))
}

#[cold]
fn malformed(why: &str) -> Error {
    Error::invalid(format!("the bytes are not a row: {why}"))
}

/// The error for a row of the schema version `id`, which `schema` cannot read.
#[cold]
fn unread(schema: &Schema, id: SchemaId) -> Error {
    Error::internal(format!("the row was written under schema {id}; the map has schema {}", schema.id()))
        .hint("fetch the map's schema again")
}

impl fmt::Debug for RowRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.schema.columns().iter().map(|column| &column.name);
        f.debug_map().entries(names.zip(self.values())).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::{Writer, check, samples};

    /// The sample row with bytes at `at` replaced.
    fn rejection(at: usize, with: &[u8]) -> String {
        let schema = samples::schema();
        let mut bytes = samples::row(&schema);
        bytes.splice(at..at + with.len(), with.iter().copied());
        RowRef::new(&schema, &bytes).unwrap_err().message.into_owned()
    }

    #[test]
    fn rejects_bytes_that_are_not_a_row() {
        assert_eq!(rejection(0, &[8]), "the row was written under schema 8; the map has schema 7");
        assert_eq!(
            rejection(5, &[0x1e]),
            "the bytes are not a row: its null bitmap has bits beyond the last column"
        );
        assert_eq!(
            rejection(6, &[2]),
            "the bytes are not a row: the column `flag` is a bool and neither 0 nor 1"
        );
        assert_eq!(rejection(11, &[1]), "the bytes are not a row: the column `big` is null and has bytes");
        assert_eq!(
            rejection(55, &[10]),
            "the bytes are not a row: its offsets are out of order or out of bounds"
        );
        assert_eq!(
            rejection(71, &[0xff]),
            "the bytes are not a row: the column `name` is a str and not UTF-8"
        );
    }

    #[test]
    fn rejects_bytes_too_short_or_too_long() {
        let schema = samples::schema();
        let bytes = samples::row(&schema);
        for len in 0..bytes.len() {
            assert!(RowRef::new(&schema, &bytes[..len]).is_err(), "{len}");
        }
        let long = [&bytes[..], &[0]].concat();
        assert!(RowRef::new(&schema, &long).unwrap_err().message.contains("belong to no column"));
        let huge = vec![0; schema.max_row_bytes() + 1];
        assert!(RowRef::new(&schema, &huge).unwrap_err().message.contains("more than the limit"));
    }

    #[test]
    fn reads_numbers_as_numpy_casts_them() {
        let schema = samples::schema();
        let bytes = samples::row(&schema);
        let row = RowRef::new(&schema, &bytes).unwrap();
        assert_eq!((row.f64(0), row.f32(0), row.i64(0)), (Some(1.0), Some(1.0), Some(1)));
        assert_eq!((row.f64(4), row.f32(4), row.i64(4)), (Some(2.5), Some(2.5), Some(2)));
        assert_eq!((row.f64(5), row.f64(2), row.f64(99)), (None, None, None));
        assert_eq!(Scalar::F64(-1.9).as_i64(), Some(-1));
        assert_eq!(Scalar::F64(f64::NAN).as_i64(), Some(i64::MIN));
        assert_eq!(Scalar::F32(1e30).as_i64(), Some(i64::MIN));
        // Through f64 this would round twice, to 2^54 + 2^31.
        assert_eq!(Scalar::I64((1 << 54) + (1 << 30) + 1).as_f32(), Some(18_014_400_656_965_632.0));
    }

    #[test]
    fn admission_asks_for_values_ranges_and_no_scores() {
        let schema = samples::schema();
        let bytes = samples::row(&schema);
        let admit = |bytes: &[u8], writer| {
            check(&schema, RowRef::new(&schema, bytes).unwrap(), writer)
                .map_err(|error| error.message.into_owned())
        };
        assert_eq!(admit(&bytes, Writer::Client), Ok(()));
        let mut missing = bytes.clone();
        missing[4] |= 1;
        missing[6] = 0;
        assert_eq!(admit(&missing, Writer::Client), Err("the column `flag` is missing".into()));
        let mut out_of_range = bytes.clone();
        out_of_range[7..11].copy_from_slice(&(-101i32).to_le_bytes());
        assert_eq!(
            admit(&out_of_range, Writer::Client),
            Err("the column `small` takes -100 to 100, not -101".into())
        );
        let scored = crate::row::with_scores(&schema, &bytes, &[(10, Scalar::F32(0.5))]).unwrap();
        assert_eq!(admit(&scored, Writer::Grid), Ok(()));
        assert_eq!(
            admit(&scored, Writer::Client),
            Err("the column `score` is a score, which clients cannot write".into())
        );
    }
}
