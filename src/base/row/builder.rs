//! Builds packed rows, the binary form in which rows are sent, stored and scored (see
//! [`layout`](super::layout)).
//!
//! A [`Builder`] starts from a row of nulls. Values of a fixed width are written in place. Texts, bytes and
//! lists are appended in the order in which they are set, and are put into the order of the layout at the
//! end, if necessary.

use embergrid_types::{Error, Result, TimeUnit};

use super::{
    Kind, MAX_ROW_BYTES, MAX_WRITTEN_ROW_BYTES, RowRef, Scalar, Schema, Writer, convert,
    layout::{HEADER_BYTES, Span, slot_bit},
};

/// Packs one row, column by column, in any order. A column that is not set is null.
#[derive(Debug)]
pub struct Builder<'s> {
    schema: &'s Schema,
    writer: Writer,
    /// Columns that the grid normally fills, but that a client may set in this row.
    writable: &'s [usize],
    time_unit: Option<TimeUnit>,
    /// The offset of the fixed section.
    fixed_at: usize,
    /// Header, bitmap, fixed section and offsets, and then the elements of the variable section in the
    /// order in which they were set.
    row: Vec<u8>,
    /// For each element of the variable section, its start and end in `row`.
    spans: Vec<(usize, usize)>,
}

impl<'s> Builder<'s> {
    /// A row as clients write it: its scores are null.
    #[inline]
    pub fn new(schema: &'s Schema) -> Self {
        Builder::of(schema, Writer::Client)
    }

    /// A row written by `writer`.
    #[inline]
    pub fn of(schema: &'s Schema, writer: Writer) -> Self {
        let layout = schema.layout();
        Builder {
            schema,
            writer,
            writable: &[],
            time_unit: None,
            fixed_at: layout.fixed_at,
            row: blank(schema),
            spans: vec![(0, 0); layout.variables()],
        }
    }

    /// Sets the unit of the numbers that timestamp columns are given. Without one they must be plausible as
    /// milliseconds.
    #[must_use]
    pub fn with_time_unit(mut self, unit: Option<TimeUnit>) -> Self {
        self.time_unit = unit;
        self
    }

    /// Lets a client set these generated columns, as it may when it loads old rows as history.
    #[must_use]
    pub fn with_writable(mut self, columns: &'s [usize]) -> Self {
        self.writable = columns;
        self
    }

    /// The schema of the row.
    #[inline]
    pub fn schema(&self) -> &'s Schema {
        self.schema
    }

    /// Sets column `i`. Rejects null where the column is not nullable, a value that the column cannot hold,
    /// one out of range, and a score from a client; the message names column, value and bounds.
    pub fn set(&mut self, i: usize, value: Scalar<'_>) -> Result<()> {
        if self.try_set(i, value) { Ok(()) } else { self.set_general(i, value) }
    }

    /// The fast path of [`set`](Self::set), for the usual values of clients. Returns false for anything else.
    #[inline(always)]
    pub(super) fn try_set(&mut self, i: usize, value: Scalar<'_>) -> bool {
        let (Some(column), Some(slot)) = (self.schema.columns().get(i), self.schema.slots().get(i)) else {
            return false;
        };
        let admits = |number: f64| !column.is_generated() && column.admits(number);
        let cell = self.row.get_mut(self.fixed_at + slot.at()..).unwrap_or_default();

        match (value, slot.kind) {
            (Scalar::Bool(flag), Kind::Bool) if !column.is_generated() => cell[0] = flag.into(),
            (Scalar::F64(number), Kind::F64) if admits(number) => {
                cell[..8].copy_from_slice(&number.to_le_bytes())
            }
            (Scalar::I64(number), Kind::I64) if admits(number as f64) => {
                cell[..8].copy_from_slice(&number.to_le_bytes())
            }
            (Scalar::F64(number), Kind::F32)
                if let Some(narrow) = convert::narrow(number)
                    && admits(narrow.into()) =>
            {
                cell[..4].copy_from_slice(&narrow.to_le_bytes())
            }
            (Scalar::I64(number), Kind::I32)
                if let Ok(narrow) = i32::try_from(number)
                    && admits(narrow.into()) =>
            {
                cell[..4].copy_from_slice(&narrow.to_le_bytes())
            }
            (Scalar::Timestamp(time), Kind::Timestamp) if time.is_in_range() && admits(time.0 as f64) => {
                cell[..8].copy_from_slice(&time.0.to_le_bytes())
            }
            (Scalar::I64(number), Kind::Timestamp)
                if self.time_unit.is_none()
                    && TimeUnit::require_millis(number).is_ok()
                    && admits(number as f64) =>
            {
                cell[..8].copy_from_slice(&number.to_le_bytes())
            }
            (Scalar::Str(text), Kind::Str)
                if let Span::Variable { index } = slot.span()
                    && text.len() <= MAX_ROW_BYTES
                    && !column.is_generated() =>
            {
                self.spans[index] = self.append_bytes(text.as_bytes())
            }
            _ => return false,
        }

        mark(&mut self.row, slot.rank(), false);
        true
    }

    /// The slow path of [`set`](Self::set), which converts the value and makes all errors.
    #[inline(never)]
    fn set_general(&mut self, i: usize, value: Scalar<'_>) -> Result<()> {
        let schema = self.schema;
        let (Some(column), Some(slot)) = (schema.columns().get(i), schema.slot(i)) else {
            return Err(Error::invalid(format!("there is no column {i} in {}", schema.columns().len())));
        };

        let value = convert::fit(column, value, self.time_unit)?;
        if column.is_generated()
            && self.writer == Writer::Client
            && !value.is_null()
            && !self.writable.contains(&i)
        {
            return Err(convert::generated_written(column));
        }

        match slot.span() {
            Span::Fixed { at, len } => {
                let start = self.fixed_at + at;
                store(&mut self.row[start..start + len], value);
            }
            Span::Variable { index } => self.spans[index] = self.append(value)?,
        }
        mark(&mut self.row, slot.rank(), value.is_null());
        Ok(())
    }

    /// Sets all columns that are not null in `row`, whose schema must have the same first columns. The errors
    /// are those of [`set`](Self::set).
    pub(super) fn copy_all(&mut self, row: RowRef<'_>) -> Result<()> {
        let columns = self.schema.columns().iter().zip(self.schema.slots());
        for (i, (column, slot)) in columns.enumerate().take(row.schema().columns().len()) {
            // Most values need neither a conversion nor a check, so their bytes are copied as they are.
            if column.min.is_none()
                && column.max.is_none()
                && let Some(bytes) = row.fixed_bytes(i, slot.kind)
            {
                self.row[self.fixed_at + slot.at()..][..bytes.len()].copy_from_slice(bytes);
                mark(&mut self.row, slot.rank(), false);
            } else if !row.is_null(i) {
                self.set(i, row.value(i))?;
            }
        }
        Ok(())
    }

    /// Sets the column of this name; an unknown name is rejected with the nearest one.
    pub fn set_named(&mut self, name: &str, value: Scalar<'_>) -> Result<()> {
        self.set(self.schema.require(name)?, value)
    }

    /// Whether column `i` is null so far.
    pub fn is_null(&self, i: usize) -> bool {
        self.schema.slot(i).and_then(|slot| slot_bit(&self.row[HEADER_BYTES..], slot)).unwrap_or(true)
    }

    /// The packed row. Rejects a missing value of a column that is not nullable, and a row over the size
    /// limit.
    pub fn finish(self) -> Result<Vec<u8>> {
        let nulls = &self.row[HEADER_BYTES..self.schema.layout().fixed_at];
        if self.schema.required().meets(nulls) {
            let mut columns = self.schema.columns().iter().enumerate();
            let missing = columns.find(|(i, column)| !column.nullable && self.is_null(*i));
            return Err(missing.map_or_else(
                || Error::internal("no column is missing"),
                |(_, column)| convert::missing(column),
            ));
        }
        self.finish_partial()
    }

    /// The packed row with whatever was set: for a reply, not for a map.
    pub fn finish_partial(mut self) -> Result<Vec<u8>> {
        let layout = self.schema.layout();

        // Write the end offset of each element of the variable section.
        let mut end = layout.variable_at;
        let mut is_ordered = true;
        let offsets = self.row[layout.offsets_at..layout.variable_at].as_chunks_mut().0;
        for (offset, &(from, to)) in offsets.iter_mut().zip(&self.spans) {
            is_ordered &= from == end || from == to;
            end += to - from;
            *offset = ((end - layout.variable_at) as u32).to_le_bytes();
        }

        if end > self.schema.max_row_bytes() {
            return Err(too_long(self.schema, end));
        }

        // Values that were set out of order, or set twice, are copied into their places.
        if !is_ordered {
            let unordered = self.row.split_off(layout.variable_at);
            for (from, to) in self.spans.into_iter().filter(|(from, to)| from < to) {
                self.row.extend_from_slice(&unordered[from - layout.variable_at..to - layout.variable_at]);
            }
        }
        self.row.truncate(end);
        Ok(self.row)
    }

    /// Appends a text, bytes or a list to `row`, and returns their start and end. A null takes no bytes.
    fn append(&mut self, value: Scalar<'_>) -> Result<(usize, usize)> {
        let bytes = match value {
            Scalar::Str(text) => text.as_bytes(),
            Scalar::Bytes(bytes) => bytes,
            Scalar::List(list) => list.as_bytes(),
            _ => return Ok((0, 0)),
        };
        if bytes.len() > self.schema.max_row_bytes() {
            return Err(too_long(self.schema, bytes.len()));
        }
        Ok(self.append_bytes(bytes))
    }

    #[inline]
    fn append_bytes(&mut self, bytes: &[u8]) -> (usize, usize) {
        let from = self.row.len();
        self.row.extend_from_slice(bytes);
        (from, self.row.len())
    }
}

/// A packed row of nulls, with some capacity for texts.
pub(super) fn blank(schema: &Schema) -> Vec<u8> {
    let layout = schema.layout();
    let mut head = Vec::with_capacity(layout.variable_at + 16 * layout.variables());
    head.resize(layout.variable_at, 0);
    head[..HEADER_BYTES].copy_from_slice(&schema.id().0.to_le_bytes());

    // Every column is null, and the bits beyond the last column are 0.
    let bitmap = &mut head[HEADER_BYTES..layout.fixed_at];
    bitmap.fill(0xff);
    if let (Some(last), used @ 1..) = (bitmap.last_mut(), layout.slots % 8) {
        *last = (1 << used) - 1;
    }
    head
}

#[cold]
pub(super) fn too_long(schema: &Schema, bytes: usize) -> Error {
    let limit = schema.max_row_bytes();
    let error = Error::invalid(format!("the row has {bytes} bytes, more than the limit of {limit}"));

    let has_files = schema.columns().iter().any(|column| column.kind == Kind::Bytes);
    if limit == MAX_WRITTEN_ROW_BYTES || !has_files {
        return error;
    }
    error.hint(format!(
        "if only a model reads the bytes, such as a photo, declare their column with `stored = false`: the \
         row may then have {} MiB",
        MAX_WRITTEN_ROW_BYTES >> 20
    ))
}

/// Writes a value over its bytes in the fixed section; null is zeroes. The value is of the column's kind, so
/// that lengths agree.
pub(super) fn store(cell: &mut [u8], value: Scalar<'_>) {
    match value {
        Scalar::Bool(value) => cell.copy_from_slice(&[u8::from(value)]),
        Scalar::I32(value) => cell.copy_from_slice(&value.to_le_bytes()),
        Scalar::I64(value) => cell.copy_from_slice(&value.to_le_bytes()),
        Scalar::F32(value) => cell.copy_from_slice(&value.to_le_bytes()),
        Scalar::F64(value) => cell.copy_from_slice(&value.to_le_bytes()),
        Scalar::Timestamp(value) => cell.copy_from_slice(&value.0.to_le_bytes()),
        Scalar::Vector(vector) => cell.copy_from_slice(vector.as_le_bytes()),
        Scalar::Null | Scalar::Str(_) | Scalar::Bytes(_) | Scalar::List(_) => cell.fill(0),
    }
}

/// Sets or clears a column's bit in the null bitmap of a row's bytes.
pub(super) fn mark(row: &mut [u8], rank: usize, null: bool) {
    let byte = &mut row[HEADER_BYTES + rank / 8];
    let bit = 1 << (rank % 8);
    *byte = if null { *byte | bit } else { *byte & !bit };
}

#[cfg(test)]
mod tests {
    use embergrid_types::Timestamp;

    use super::*;
    use crate::row::{RowRef, samples};

    fn rejection(name: &str, value: Scalar<'_>) -> String {
        let schema = samples::schema();
        Builder::new(&schema).set_named(name, value).unwrap_err().to_string()
    }

    #[test]
    fn packs_to_the_documented_layout() {
        let schema = samples::schema();
        let bytes = samples::row(&schema);
        let expected = [
            &7u32.to_le_bytes()[..],
            // Slots 2, 3, 6, 9, 10 and 11 are null.
            &[0b0100_1100, 0b0000_1110],
            &[1],
            &(-7i32).to_le_bytes(),
            &[0; 8],
            &[0; 4],
            &2.5f64.to_le_bytes(),
            &1_700_000_000_123i64.to_le_bytes(),
            &[0; 12],
            &[0; 4],
            &3u32.to_le_bytes(),
            &3u32.to_le_bytes(),
            &9u32.to_le_bytes(),
            &9u32.to_le_bytes(),
            "annzwölf".as_bytes(),
        ]
        .concat();
        assert_eq!(bytes, expected);
    }

    #[test]
    fn takes_what_fits() {
        let schema = samples::schema();
        let cases = [
            ("small", Scalar::I64(99), Scalar::I32(99)),
            ("small", Scalar::F64(12.0), Scalar::I32(12)),
            ("big", Scalar::I32(-1), Scalar::I64(-1)),
            ("single", Scalar::F64(0.1), Scalar::F32(0.1)),
            ("single", Scalar::F64(f64::INFINITY), Scalar::F32(f32::INFINITY)),
            ("double", Scalar::I64(1 << 60), Scalar::F64((1u64 << 60) as f64)),
            ("single", Scalar::I32(1 << 30), Scalar::F32((1 << 30) as f32)),
            ("at", Scalar::I64(0), Scalar::Timestamp(Timestamp(0))),
            ("at", Scalar::Str("1970-01-01T01:00:00.5+01:00"), Scalar::Timestamp(Timestamp(500))),
        ];
        for (name, offered, stored) in cases {
            let mut one = Builder::new(&schema);
            one.set_named("flag", Scalar::Bool(false)).unwrap();
            one.set_named("name", Scalar::Str("")).unwrap();
            one.set_named("double", Scalar::F64(0.0)).unwrap();
            one.set_named("small", Scalar::I32(0)).unwrap();
            one.set_named(name, offered).unwrap();
            let bytes = one.finish().unwrap();
            let row = RowRef::new(&schema, &bytes).unwrap();
            assert_eq!(row.value(schema.column(name).unwrap()), stored, "{name} {offered}");
        }
    }

    #[test]
    fn rejections_name_column_value_and_bounds() {
        let cases = [
            ("smal", Scalar::I32(1), "there is no column `smal` (did you mean `small`?)"),
            ("small", Scalar::I64(1 << 40), "the column `small` is i32: 1099511627776 does not fit"),
            ("small", Scalar::F64(0.5), "the column `small` is i32: 0.5 is not an integer"),
            ("small", Scalar::F64(f64::NAN), "the column `small` is i32: NaN is not an integer"),
            ("small", Scalar::Str("a\n"), "the column `small` is i32: \"a\\n\" is of another type"),
            ("small", Scalar::I32(101), "the column `small` takes -100 to 100, not 101"),
            ("double", Scalar::F64(-0.5), "the column `double` takes at least 0, not -0.5"),
            ("big", Scalar::F64(9.3e18), "the column `big` is i64: 9300000000000000000 does not fit"),
            ("single", Scalar::F64(1e300), "is f32: 1e300 does not fit"),
            ("single", Scalar::I64((1 << 53) + 1), "9007199254740993 would be rounded as a float"),
            ("double", Scalar::I64(i64::MAX), "9223372036854775807 would be rounded as a float"),
            ("at", Scalar::I32(1_709_251_198), "1709251198 looks like seconds since 1970"),
            ("at", Scalar::F64(1_709_251_198.25), "the option `time_unit=s`"),
            ("at", Scalar::I64(1_709_251_198_250_000), "looks like microseconds"),
            ("at", Scalar::Str("9999-12-31T23:00:00-05:00"), "is out of range"),
            ("at", Scalar::Timestamp(Timestamp(i64::MAX)), "is out of range, which is the years 1 to 9999"),
            ("flag", Scalar::I32(1), "the column `flag` is bool: 1 is of another type"),
            ("name", Scalar::Null, "the column `name` is missing (it is str and not nullable)"),
            ("score", Scalar::F32(0.5), "the column `score` is a score, which clients cannot write"),
            ("at", Scalar::Str("2024-02-29 12:00:00"), "has no time zone (add `Z` for UTC"),
            ("at", Scalar::Str("2024-02-29"), "has no time zone"),
            ("at", Scalar::Str("yesterday"), "timestamps are RFC 3339 text or epoch milliseconds"),
            (
                "embedding",
                Scalar::Vector(crate::row::VectorRef::from_le_bytes(&[0; 8])),
                "a vector of 2 has another",
            ),
        ];
        for (name, value, expected) in cases {
            let rejection = rejection(name, value);
            assert!(rejection.contains(expected), "{rejection:?} lacks {expected:?}");
        }
    }

    #[test]
    fn nan_passes_a_range() {
        let schema = samples::schema();
        Builder::new(&schema).set_named("double", Scalar::F64(f64::NAN)).unwrap();
    }

    #[test]
    fn a_missing_value_is_named() {
        let schema = samples::schema();
        let mut builder = Builder::new(&schema);
        builder.set_named("flag", Scalar::Bool(true)).unwrap();
        assert_eq!(builder.finish().unwrap_err().message, "the column `small` is missing");
    }

    #[test]
    fn a_row_has_a_limit() {
        let schema = samples::schema();
        let mut builder = Builder::new(&schema);
        let long = "x".repeat(MAX_ROW_BYTES);
        for (name, value) in [
            ("flag", Scalar::Bool(true)),
            ("small", Scalar::I32(0)),
            ("double", Scalar::F64(0.0)),
            ("name", Scalar::Str(&long)),
        ] {
            builder.set_named(name, value).unwrap();
        }
        assert!(builder.finish().unwrap_err().message.contains("more than the limit of 1048576"));
    }

    #[test]
    fn the_last_value_counts() {
        let schema = samples::schema();
        let mut builder = Builder::new(&schema);
        for (name, value) in [
            ("flag", Scalar::Bool(true)),
            ("small", Scalar::I32(0)),
            ("double", Scalar::F64(0.0)),
            ("name", Scalar::Str("first")),
            ("name", Scalar::Str("second")),
            ("note", Scalar::Str("gone")),
            ("note", Scalar::Null),
            ("big", Scalar::I64(1)),
            ("big", Scalar::Null),
        ] {
            builder.set_named(name, value).unwrap();
        }
        let bytes = builder.finish().unwrap();
        let row = RowRef::new(&schema, &bytes).unwrap();
        assert_eq!(row.value(5), Scalar::Str("second"));
        assert_eq!((row.value(7), row.value(2)), (Scalar::Null, Scalar::Null));
    }
}
