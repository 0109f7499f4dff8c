//! Decodes Avro data into a tree that borrows its strings and bytes.

use std::borrow::Cow;

use serde_json::Value;

use super::schema::{Schema, Type};
use crate::decode::{Field, Fields, Input};
use embergrid_base::{
    row::{Scalar, parse_lossless, scalar_to_json},
    types::{Error, Result, Timestamp},
};

/// The deepest nesting of types, in which unions and references count too.
const MAX_DEPTH: usize = 96;
/// The most values of a record. Its size does not bound them: a null takes no bytes.
const MAX_VALUES: usize = 100_000;

/// A decoded value.
pub(in crate::kafka) enum Datum<'a> {
    Scalar(Scalar<'a>),
    Decimal(String),
    Uuid(String),
    Array(Vec<Datum<'a>>),
    /// A record or a map.
    Record(Vec<(&'a str, Datum<'a>)>),
}

impl Schema {
    /// Decodes one record, which must take all the bytes.
    pub(in crate::kafka) fn decode<'a>(&'a self, bytes: &'a [u8]) -> Result<Datum<'a>> {
        match self.decode_any(bytes)? {
            record @ Datum::Record(_) => Ok(record),
            _ => Err(malformed("its schema is not that of a record")),
        }
    }

    /// Decodes one value of any type, which must take all the bytes.
    pub(in crate::kafka) fn decode_any<'a>(&'a self, bytes: &'a [u8]) -> Result<Datum<'a>> {
        let mut cursor = Cursor { schema: self, bytes, values: 0 };
        let datum = cursor.datum(&self.root, 0)?;
        if cursor.bytes.is_empty() { Ok(datum) } else { Err(malformed("bytes follow its end")) }
    }
}

fn malformed(reason: &str) -> Error {
    Error::invalid(format!("failed to decode the Avro record: {reason}"))
}

struct Cursor<'a> {
    schema: &'a Schema,
    bytes: &'a [u8],
    values: usize,
}

impl<'a> Cursor<'a> {
    fn datum(&mut self, of: &'a Type, depth: usize) -> Result<Datum<'a>> {
        self.values += 1;
        if depth > MAX_DEPTH {
            return Err(malformed("it is nested too deeply"));
        }
        if self.values > MAX_VALUES {
            return Err(malformed("it has more than 100,000 values"));
        }
        let depth = depth + 1;
        Ok(Datum::Scalar(match of {
            Type::Null => Scalar::Null,
            Type::Boolean => Scalar::Bool(self.array::<1>()? != [0]),
            Type::Int => {
                Scalar::I32(self.long()?.try_into().map_err(|_| malformed("an int is out of range"))?)
            }
            Type::Long => Scalar::I64(self.long()?),
            Type::Float => Scalar::F32(f32::from_le_bytes(self.array()?)),
            Type::Double => Scalar::F64(f64::from_le_bytes(self.array()?)),
            Type::String => Scalar::Str(self.string()?),
            Type::Bytes(size) => Scalar::Bytes(self.take(*size)?),
            Type::Date => Scalar::Timestamp(Timestamp(self.long()?.saturating_mul(86_400_000))),
            Type::Timestamp(ticks) => Scalar::Timestamp(Timestamp(self.long()?.div_euclid(*ticks))),
            Type::Enum(symbols) => Scalar::Str(self.choose(symbols)?.as_str()),
            Type::Decimal { size, scale } => return decimal(self.take(*size)?, *scale).map(Datum::Decimal),
            Type::Uuid => return Ok(Datum::Uuid(uuid_text(u128::from_be_bytes(self.array()?)))),
            Type::Array(item) => return self.blocks(|cursor| cursor.datum(item, depth)).map(Datum::Array),
            Type::Map(value) => {
                return self
                    .blocks(|cursor| Ok((cursor.string()?, cursor.datum(value, depth)?)))
                    .map(Datum::Record);
            }
            Type::Union(branches) => {
                return self.choose(branches).and_then(|branch| self.datum(branch, depth));
            }
            Type::Record(fields) => {
                let fields = fields.iter().map(|(name, of)| Ok((name.as_str(), self.datum(of, depth)?)));
                return fields.collect::<Result<_>>().map(Datum::Record);
            }
            Type::Named(name) => {
                // A name without a namespace may also mean the null namespace.
                let named = &self.schema.named;
                let found = named.get(name).or_else(|| named.get(name.rsplit_once('.')?.1));
                return self.datum(
                    found.ok_or_else(|| malformed(&format!("its schema lacks the type `{name}`")))?,
                    depth,
                );
            }
        }))
    }

    /// The items of an array or a map.
    fn blocks<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = Vec::new();
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(items);
            }
            if count < 0 {
                // The block's size in bytes.
                self.long()?;
            }
            for _ in 0..count.unsigned_abs() {
                items.push(item(self)?);
            }
        }
    }

    fn choose<T>(&mut self, choices: &'a [T]) -> Result<&'a T> {
        let chosen = usize::try_from(self.long()?).ok().and_then(|index| choices.get(index));
        chosen.ok_or_else(|| malformed("the index of a union or an enum is out of range"))
    }

    /// A zigzag varint.
    fn long(&mut self) -> Result<i64> {
        let mut bits = 0_u64;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            bits |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed());
            }
        }
        Err(malformed("an integer is too long"))
    }

    fn string(&mut self) -> Result<&'a str> {
        str::from_utf8(self.take(None)?).map_err(|_| malformed("a string is not UTF-8"))
    }

    /// So many bytes, or as many as their prefix says.
    fn take(&mut self, size: Option<usize>) -> Result<&'a [u8]> {
        let size = match size {
            Some(size) => size,
            None => self.long()?.try_into().map_err(|_| malformed("a length is negative"))?,
        };
        self.bytes.split_off(..size).ok_or_else(|| malformed("it is truncated"))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (first, rest) = self.bytes.split_first_chunk().ok_or_else(|| malformed("it is truncated"))?;
        self.bytes = rest;
        Ok(*first)
    }
}

/// The hyphenated form of a UUID.
pub(in crate::kafka) fn uuid_text(uuid: u128) -> String {
    let hex = format!("{uuid:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// The text of a big-endian two's complement number with `scale` decimal places.
fn decimal(bytes: &[u8], scale: usize) -> Result<String> {
    let sign = -i128::from(bytes.first().is_some_and(|first| *first >= 0x80));
    let unscaled = bytes
        .iter()
        .try_fold(sign, |number, byte| number.checked_mul(256)?.checked_add(i128::from(*byte)))
        .ok_or_else(|| malformed("a decimal has more than 38 digits"))?;
    let mut text = format!(
        "{}{:0width$}",
        if unscaled < 0 { "-" } else { "" },
        unscaled.unsigned_abs(),
        width = scale + 1
    );
    if scale > 0 {
        text.insert(text.len() - scale, '.');
    }
    Ok(text)
}

impl Datum<'_> {
    fn member(&self, name: &str) -> Option<&Self> {
        let Datum::Record(members) = self else { return None };
        members.iter().find(|(member, _)| *member == name).map(|(_, datum)| datum)
    }

    pub(in crate::kafka) fn field(&self) -> Field<'_> {
        match self {
            Datum::Scalar(scalar) => Field::Scalar(*scalar),
            Datum::Decimal(text) | Datum::Uuid(text) => Field::Text(Cow::Borrowed(text)),
            Datum::Array(_) | Datum::Record(_) => Field::Json(self.to_json()),
        }
    }

    pub(super) fn to_json(&self) -> Value {
        match self {
            Datum::Scalar(scalar) => scalar_to_json(*scalar),
            Datum::Decimal(text) => parse_lossless(text).unwrap_or_default(),
            Datum::Uuid(text) => text.as_str().into(),
            Datum::Array(items) => items.iter().map(Datum::to_json).collect(),
            Datum::Record(members) => members.iter().map(|(name, datum)| (*name, datum.to_json())).collect(),
        }
    }
}

impl Fields for Datum<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        let found = self.member(&input.name).or_else(|| input.name.split('.').try_fold(self, Datum::member));
        Ok(found.map(Datum::field))
    }
}
