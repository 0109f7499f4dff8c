//! Decodes one column of a Parquet file into one cell per row.
//!
//! Parquet stores only the values that are not null, and two sequences of levels. A *definition level* below
//! the maximum stands for a null or an empty list, and a *repetition level* of 0 begins a new row. The
//! `parquet` crate reads values and levels. This module converts the values by their logical type, and puts
//! the nulls and lists back.

use ::parquet::{
    basic::Type,
    column::reader::{ColumnReader, ColumnReaderImpl, get_column_reader},
    data_type::{ByteArray, DataType},
    errors::ParquetError,
    schema::types::ColumnDescPtr,
};
use embergrid_base::row::{MAX_LIST, MAX_ROW_BYTES, Scalar, VectorRef, parse_lossless};
use embergrid_types::Timestamp;
use serde_json::Value as Json;

use super::{corrupt, external, field::Logical, pages::Pages, path::Entry};
use crate::logical::{decimal_text, time_text, uuid_text};

const DAY_MS: i64 = 86_400_000;

/// The value of one column in one row.
#[derive(Clone, Debug)]
pub enum Value<'a> {
    /// A value of a type that the columns of a map can have, or null.
    Scalar(Scalar<'a>),
    /// A decimal, a UUID, a time of day, an interval or an integer beyond `i64`, to be parsed by the type of
    /// its column.
    Text(&'a str),
    /// A list of other than floats. As in a JSON file, its column decides whether it is a list or a vector.
    Array(Json),
}

/// An owned [`Value`].
pub(super) enum Cell {
    Fixed(Scalar<'static>),
    Str(ByteArray),
    Bytes(ByteArray),
    Text(String),
    /// Little-endian floats.
    Vector(Vec<u8>),
    /// The elements of a list of other than floats.
    Array(Vec<Cell>),
    /// The values of one leaf column within a list or a map, each with its repetition level.
    Entries(Vec<Entry>),
    /// The reason why only this row cannot be read.
    Invalid(&'static str),
}

impl Cell {
    pub(super) fn value(&self) -> Result<Value<'_>, &'static str> {
        Ok(Value::Scalar(match self {
            Cell::Fixed(scalar) => *scalar,
            Cell::Str(text) => Scalar::Str(str::from_utf8(text.data()).map_err(|_| "the text is not UTF-8")?),
            Cell::Bytes(bytes) => Scalar::Bytes(bytes.data()),
            Cell::Vector(bytes) => Scalar::Vector(VectorRef::from_le_bytes(bytes)),
            Cell::Text(text) => return Ok(Value::Text(text)),
            Cell::Array(elements) => return array(elements).map(Value::Array),
            Cell::Entries(_) => return Err("it is a list or a map"),
            Cell::Invalid(why) => return Err(why),
        }))
    }

    /// Appends an element to a vector or an array.
    fn push(&mut self, element: Cell) {
        match self {
            Cell::Array(elements) if elements.len() < MAX_LIST => elements.push(element),
            Cell::Array(_) => *self = Cell::Invalid("the list has more than 65,536 elements"),
            Cell::Vector(bytes) => {
                let number = if let Cell::Fixed(number) = element { number.as_f64() } else { None };
                match number {
                    Some(number) if (number as f32).is_finite() || !number.is_finite() => {
                        bytes.extend_from_slice(&(number as f32).to_le_bytes());
                    }
                    Some(_) => *self = Cell::Invalid("an element of the list is beyond the range of f32"),
                    None => *self = Cell::Invalid("an element of the list is null"),
                }
            }
            _ => {}
        }
    }
}

/// The elements of a list as a JSON array.
///
/// This copies the texts, so it is done for one row at a time, and bounded: in the file, each element may be
/// a reference of a few bits to a huge text in the dictionary.
fn array(elements: &[Cell]) -> Result<Json, &'static str> {
    let mut array = Vec::with_capacity(elements.len());
    let mut text_bytes = 0;
    for element in elements {
        array.push(match element.value()? {
            Value::Scalar(Scalar::Str(text)) => {
                text_bytes += text.len();
                if text_bytes > MAX_ROW_BYTES {
                    return Err("the texts of the list have more than 1 MiB");
                }
                Json::from(text)
            }
            // What remains of the scalars is an integer or null.
            Value::Scalar(scalar) => Json::from(scalar.as_i64()),
            // A decimal becomes a number, and a UUID a string.
            Value::Text(text) => parse_lossless(text).unwrap_or_else(|_| Json::from(text)),
            Value::Array(inner) => inner,
        });
    }
    Ok(Json::Array(array))
}

/// The decoder of one column chunk.
pub(super) struct Column {
    reader: ColumnReader,
    descriptor: ColumnDescPtr,
    logical: Logical,
    /// Whether a list becomes [`Cell::Entries`], from which single items can be picked, instead of one value.
    keeps_entries: bool,
}

/// The definition and repetition levels of a batch. Each is empty if its maximum is 0.
#[derive(Default)]
struct Levels {
    definition: Vec<i16>,
    repetition: Vec<i16>,
}

impl Levels {
    fn read<T: DataType>(
        &mut self,
        reader: &mut ColumnReaderImpl<T>,
        rows: usize,
        convert: impl Fn(T::T) -> Cell,
    ) -> Result<Vec<Cell>, ParquetError> {
        let mut values = Vec::with_capacity(rows);
        reader.read_records(rows, Some(&mut self.definition), Some(&mut self.repetition), &mut values)?;
        Ok(values.into_iter().map(convert).collect())
    }
}

impl Column {
    pub(super) fn new(
        descriptor: ColumnDescPtr,
        logical: Logical,
        keeps_entries: bool,
        pages: Pages,
    ) -> Self {
        Column {
            reader: get_column_reader(descriptor.clone(), Box::new(pages)),
            descriptor,
            logical,
            keeps_entries,
        }
    }

    /// Reads exactly `rows` rows.
    pub(super) fn read(&mut self, rows: usize) -> Result<Vec<Cell>, ParquetError> {
        use ColumnReader as R;
        let logical = self.logical;
        let mut levels = Levels::default();
        let values = match &mut self.reader {
            R::BoolColumnReader(from) => levels.read(from, rows, |it| Cell::Fixed(Scalar::Bool(it))),
            R::Int32ColumnReader(from) => levels.read(from, rows, |it| int32(logical, it)),
            R::Int64ColumnReader(from) => levels.read(from, rows, |it| int64(logical, it)),
            R::Int96ColumnReader(from) => levels.read(from, rows, |it| timestamp(it.to_millis())),
            R::FloatColumnReader(from) => levels.read(from, rows, |it| Cell::Fixed(Scalar::F32(it))),
            R::DoubleColumnReader(from) => levels.read(from, rows, |it| Cell::Fixed(Scalar::F64(it))),
            R::ByteArrayColumnReader(from) => levels.read(from, rows, |it| binary(logical, it)),
            R::FixedLenByteArrayColumnReader(from) => {
                levels.read(from, rows, |it| binary(logical, it.into()))
            }
        }?;

        let cells = self.assemble(&levels, values);
        if cells.len() != rows {
            return Err(external(corrupt("a column has fewer rows than its row group")));
        }
        Ok(cells)
    }

    /// Adds the nulls, and groups the elements of lists.
    fn assemble(&self, levels: &Levels, values: Vec<Cell>) -> Vec<Cell> {
        let defined = self.descriptor.max_def_level();
        if defined == 0 {
            return values;
        }

        let mut values = values.into_iter();
        let mut next = |level: i16| if level == defined { values.next() } else { None };
        if self.descriptor.max_rep_level() == 0 {
            return levels
                .definition
                .iter()
                .map(|it| next(*it).unwrap_or(Cell::Fixed(Scalar::Null)))
                .collect();
        }

        if self.keeps_entries {
            let mut cells = levels.definition.iter().map(|it| next(*it).unwrap_or(Cell::Fixed(Scalar::Null)));
            let rows = levels.repetition.chunk_by(|_, level| *level > 0);
            return rows.map(|row| Cell::Entries(row.iter().copied().zip(&mut cells).collect())).collect();
        }

        // A definition level of at least `element` stands for an element, `element - 1` for an empty list,
        // and a lower one for a null list.
        let element = self.descriptor.repeated_ancestor_def_level();
        let has_floats = self.logical == Logical::Float16
            || matches!(self.descriptor.physical_type(), Type::FLOAT | Type::DOUBLE);
        let mut lists = Vec::new();
        for (&level, &repetition) in levels.definition.iter().zip(&levels.repetition) {
            if repetition == 0 {
                lists.push(if level < element - 1 {
                    Cell::Fixed(Scalar::Null)
                } else if has_floats {
                    Cell::Vector(Vec::new())
                } else {
                    Cell::Array(Vec::new())
                });
            }
            if level >= element
                && let Some(list) = lists.last_mut()
            {
                list.push(next(level).unwrap_or(Cell::Fixed(Scalar::Null)));
            }
        }
        lists
    }
}

fn timestamp(millis: i64) -> Cell {
    Cell::Fixed(Scalar::Timestamp(Timestamp(millis)))
}

/// The latest or the earliest time, for the extreme values by which DuckDB writes `infinity` and `-infinity`.
fn infinity(is_positive: bool) -> Cell {
    Cell::Fixed(Scalar::Timestamp(if is_positive { Timestamp::LATEST } else { Timestamp::EARLIEST }))
}

fn int32(logical: Logical, value: i32) -> Cell {
    match logical {
        Logical::Unsigned => Cell::Fixed(Scalar::I64(value.cast_unsigned().into())),
        Logical::Date if value.unsigned_abs() == i32::MAX.unsigned_abs() => infinity(value > 0),
        Logical::Date => timestamp(i64::from(value) * DAY_MS),
        Logical::Decimal { scale } => decimal(value.into(), scale),
        Logical::Time { digits } => time_of_day(value.into(), digits),
        _ => Cell::Fixed(Scalar::I32(value)),
    }
}

fn int64(logical: Logical, value: i64) -> Cell {
    match logical {
        Logical::Unsigned if value < 0 => Cell::Text(value.cast_unsigned().to_string()),
        Logical::Timestamp { .. } if value.unsigned_abs() == i64::MAX.unsigned_abs() => infinity(value > 0),
        Logical::Timestamp { ticks_per_ms, .. } => timestamp(value.div_euclid(ticks_per_ms)),
        Logical::Decimal { scale } => decimal(value.into(), scale),
        Logical::Time { digits } => time_of_day(value, digits),
        _ => Cell::Fixed(Scalar::I64(value)),
    }
}

fn binary(logical: Logical, value: ByteArray) -> Cell {
    match (logical, value.data()) {
        (Logical::Str, _) => Cell::Str(value),
        (Logical::Float16, &[low, high]) => {
            Cell::Fixed(Scalar::F32(float16(u16::from_le_bytes([low, high]))))
        }
        (Logical::Uuid, bytes) => Cell::Text(uuid_text(big_endian(bytes).cast_unsigned())),
        (Logical::Decimal { scale }, bytes) if bytes.len() <= 16 => decimal(big_endian(bytes), scale),
        (Logical::Decimal { scale }, bytes) => wide_decimal(bytes, scale),
        (Logical::Interval, bytes) => interval(bytes),
        _ => Cell::Bytes(value),
    }
}

/// A two's complement integer of up to 16 bytes.
fn big_endian(bytes: &[u8]) -> i128 {
    let sign = -i128::from(bytes.first().is_some_and(|byte| *byte >= 0x80));
    bytes.iter().fold(sign, |value, byte| value << 8 | i128::from(*byte))
}

fn decimal(unscaled: i128, scale: u8) -> Cell {
    let scale = usize::from(scale);
    // Pad with zeros to the width of the fraction, one digit before the point, and the sign.
    let mut text = format!("{:01$}", unscaled, scale + 1 + usize::from(unscaled < 0));
    if scale > 0 {
        text.insert(text.len() - scale, '.');
    }
    Cell::Text(text)
}

/// A decimal beyond `i128`.
fn wide_decimal(bytes: &[u8], scale: u8) -> Cell {
    let text = if bytes.len() <= 32 { decimal_text(bytes, scale.into()) } else { None };
    text.map_or(Cell::Invalid("the decimal has more than 256 bits"), Cell::Text)
}

/// `HH:MM:SS`, and the fraction of a second without trailing zeros.
fn time_of_day(ticks: i64, digits: u8) -> Cell {
    let per_second = 10_i64.pow(digits.into());
    if !(0..=86_400 * per_second).contains(&ticks) {
        return Cell::Invalid("the time of day is out of range");
    }
    Cell::Text(time_text(ticks, digits.into()))
}

/// An ISO 8601 duration.
fn interval(bytes: &[u8]) -> Cell {
    let &[months, days, millis] = bytes.as_chunks::<4>().0 else {
        return Cell::Invalid("the interval is malformed");
    };
    let [months, days, millis] = [months, days, millis].map(u32::from_le_bytes);
    Cell::Text(format!("P{months}M{days}DT{}.{:03}S", millis / 1_000, millis % 1_000))
}

/// Widens an IEEE 754 half-precision float.
fn float16(bits: u16) -> f32 {
    let exponent = u32::from(bits >> 10 & 0x1f);
    let fraction = bits & 0x3ff;
    let magnitude = match exponent {
        // A subnormal number is a multiple of 2^-24.
        0 => f32::from(fraction) / 16_777_216.0,
        0x1f => f32::from_bits(0xff << 23 | u32::from(fraction) << 13),
        // The bias of the exponent changes from 15 to 127, and the fraction grows from 10 to 23 bits.
        _ => f32::from_bits((exponent + 127 - 15) << 23 | u32::from(fraction) << 13),
    };
    if bits >> 15 == 1 { -magnitude } else { magnitude }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logical_types_convert_exactly() {
        let text = |cell: Cell| match cell {
            Cell::Text(text) => text,
            _ => panic!("expected text"),
        };
        assert_eq!(text(binary(Logical::Decimal { scale: 3 }, vec![0xff, 0xfb].into())), "-0.005");
        assert_eq!(text(int32(Logical::Decimal { scale: 2 }, 1250)), "12.50");
        assert_eq!(text(int64(Logical::Unsigned, -1)), u64::MAX.to_string());
        assert_eq!(
            text(binary(Logical::Uuid, vec![0xab; 16].into())),
            "abababab-abab-abab-abab-abababababab"
        );
        assert_eq!([0x3c00, 0xc100, 0x7c00, 1].map(float16), [1.0, -2.5, f32::INFINITY, 1.0 / 16_777_216.0]);
        assert_eq!(text(wide_decimal(&[0xff; 32], 3)), "-0.001");
        assert_eq!(text(wide_decimal(&i128::MIN.to_be_bytes(), 0)), i128::MIN.to_string());
        assert_eq!(text(interval(&[1, 0, 0, 0, 2, 0, 0, 0, 0xe9, 3, 0, 0])), "P1M2DT1.001S");
        let micros = Logical::Timestamp { ticks_per_ms: 1_000, is_utc: true };
        assert!(matches!(int64(micros, -1), Cell::Fixed(Scalar::Timestamp(Timestamp(-1)))));
    }
}
