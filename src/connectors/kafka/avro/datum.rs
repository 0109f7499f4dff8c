//! Decodes Avro's binary encoding into a [`Datum`], a tree that borrows its strings and bytes from the input.
//!
//! The encoding has no tags, so the decoder walks the writer's schema and consumes the bytes of each type in
//! turn. Neither schema nor data is trusted: the depth of nesting and the number of values are bounded.

use embergrid_base::row::Scalar;
use embergrid_types::{Error, Result};

use super::schema::{FieldValue, RecordField, Schema, Type};
use crate::decode::tree::{Datum, Logical, MAX_VALUES, Member};

/// The deepest nesting of types, in which unions and references count too.
pub(super) const MAX_DEPTH: usize = 96;

impl Schema {
    /// Decodes one value, which must take all the bytes.
    pub(in crate::kafka) fn decode<'a>(&'a self, bytes: &'a [u8]) -> Result<Datum<'a>> {
        let mut cursor = Cursor { schema: self, bytes, values: 0 };
        let datum = cursor.datum(&self.root, 0)?;
        if cursor.bytes.is_empty() { Ok(datum) } else { Err(malformed("bytes follow its end")) }
    }
}

fn malformed(reason: &str) -> Error {
    Error::invalid(format!("failed to decode the Avro record: {reason}"))
}

/// The state of decoding one record.
struct Cursor<'a> {
    schema: &'a Schema,
    /// The bytes that are not consumed yet.
    bytes: &'a [u8],
    /// The number of values so far, which [`MAX_VALUES`] limits.
    values: usize,
}

impl<'a> Cursor<'a> {
    /// Decodes the next value, which has the type `ty`.
    fn datum(&mut self, ty: &'a Type, depth: usize) -> Result<Datum<'a>> {
        self.count(1)?;
        if depth > MAX_DEPTH {
            return Err(malformed("it is nested too deeply"));
        }

        let depth = depth + 1;
        let scalar = match ty {
            Type::Null => Scalar::Null,
            Type::Boolean => Scalar::Bool(self.array::<1>()? != [0]),
            Type::Int => {
                Scalar::I32(self.long()?.try_into().map_err(|_| malformed("an int is out of range"))?)
            }
            Type::Long => Scalar::I64(self.long()?),
            Type::Float => Scalar::F32(f32::from_le_bytes(self.array()?)),
            Type::Double => Scalar::F64(f64::from_le_bytes(self.array()?)),
            Type::String => return Ok(Datum::Str(self.string()?.into())),
            Type::Bytes(size) => return Ok(Datum::Bytes(self.take(*size)?.into())),
            Type::Enum(symbols) => return Ok(Datum::Str(self.choose(symbols)?.as_str().into())),
            Type::Logical(logical, stored) => return Ok(logical.apply(self.datum(stored, depth)?)),
            Type::BigDecimal => {
                let mut inner = Cursor { schema: self.schema, bytes: self.take(None)?, values: 0 };
                let unscaled = Datum::Bytes(inner.take(None)?.into());
                let scale = inner.long()?;
                return Ok(Logical::Decimal(scale).apply(unscaled));
            }
            Type::Array(item) => return self.blocks(|cursor| cursor.datum(item, depth)).map(Datum::Array),
            Type::Map(value) => {
                return self
                    .blocks(|cursor| Ok((cursor.string()?.into(), cursor.datum(value, depth)?)))
                    .map(Datum::Record);
            }
            Type::Union(branches) => {
                let branch = self.choose(branches)?;
                return self.datum(branch, depth);
            }
            Type::Record(fields) => return self.members(fields, depth).map(Datum::Record),
            Type::Named(name) => {
                let Some(definition) = self.schema.find(name) else {
                    return Err(malformed(&format!("its schema lacks the type `{name}`")));
                };
                return self.datum(definition, depth);
            }
        };
        Ok(Datum::Scalar(scalar))
    }

    /// Counts values against their limit. The size of a record does not bound their number: a null takes no
    /// bytes, so a few bytes can encode an array of billions of nulls.
    fn count(&mut self, values: usize) -> Result<()> {
        self.values += values;
        if self.values > MAX_VALUES { Err(malformed("it has more than 100,000 values")) } else { Ok(()) }
    }

    /// Decodes the fields of a record. Those that a later schema has added consume no bytes.
    fn members(&mut self, fields: &'a [RecordField], depth: usize) -> Result<Vec<Member<'a>>> {
        let mut members: Vec<Member<'a>> = Vec::new();
        for field in fields {
            let value = match &field.field_value {
                FieldValue::Written(ty) => self.datum(ty, depth)?,
                FieldValue::Default(value) => self.copy(value)?,
                FieldValue::Alias(index) => self.copy(&members[*index].1)?,
            };
            members.push((field.name.as_str().into(), value));
        }
        Ok(members)
    }

    /// Clones a value, and counts its memory against the limit on values, one for each `Datum` that would fit
    /// in it.
    fn copy(&mut self, value: &Datum<'a>) -> Result<Datum<'a>> {
        self.count(value.size() / size_of::<Datum<'_>>())?;
        Ok(value.clone())
    }

    /// Decodes the items of an array or a map. They come in blocks, each led by its count, until a count of
    /// zero.
    fn blocks<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = Vec::new();
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(items);
            }
            if count < 0 {
                // A negative count is followed by the block's size in bytes, which is not needed here.
                self.long()?;
            }
            for _ in 0..count.unsigned_abs() {
                items.push(item(self)?);
            }
        }
    }

    /// Decodes the index of a union's branch or an enum's symbol, and returns that element of `choices`.
    fn choose<T>(&mut self, choices: &'a [T]) -> Result<&'a T> {
        let chosen = usize::try_from(self.long()?).ok().and_then(|index| choices.get(index));
        chosen.ok_or_else(|| malformed("the index of a union or an enum is out of range"))
    }

    /// Decodes a zigzag varint.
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

    /// Takes `size` bytes, or without a size as many as their length prefix says.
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
