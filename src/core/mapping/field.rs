//! The fields of a source's record, and their conversion to keys and column values.
//!
//! Each decoder presents a parsed record through the trait [`Fields`]. The conversions are all here, so that
//! they are the same for every encoding. A value converts to a column of another type if nothing is lost:
//! `"12.50"` becomes a float, and `4711` a text.

use std::{borrow::Cow, fmt::Display};

use embergrid_base::row::{Builder, Kind, Scalar, scalar_to_json, set_json, text::set_text};
use embergrid_types::{Error, Key, KeyKind, KeyRef, Result};
use serde_json::Value;

use super::Input;

/// The value of one field.
#[derive(Clone, Debug, PartialEq)]
pub enum Field<'a> {
    /// A typed value, which converts to any type that holds it without loss.
    Scalar(Scalar<'a>),
    /// Text that is parsed by the type of its column, like a quoted cell of a CSV file. Empty text is a value
    /// of `str` and `bytes`, and null in other types.
    Text(Cow<'a, str>),
    /// A value that converts like a member of a JSON object: a decimal, an array, a nested document.
    Json(Value),
    /// A value that an update has not changed, and that the upstream database has therefore left out, as
    /// PostgreSQL does with large (TOAST) values.
    Unchanged,
}

/// A record with named fields.
pub trait Fields {
    /// The value of the field that `input` names. `None` if the record does not have it, which is not the
    /// same as null.
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>>;

    /// The cells `NAME_0`, `NAME_1` and so on, if the record spreads a vector over them in place of the field
    /// `NAME`.
    fn elements(&self, _: &Input) -> Option<Vec<&str>> {
        None
    }
}

/// A record whose value is absent or opaque.
pub struct NoFields;

impl Fields for NoFields {
    fn get(&self, _: &Input) -> Result<Option<Field<'_>>> {
        Ok(None)
    }
}

impl Field<'_> {
    /// An unsigned integer. One beyond `i64` still fits a key of type `str`, or a float that holds it
    /// exactly.
    pub fn unsigned(number: u64) -> Self {
        match i64::try_from(number) {
            Ok(number) => Field::Scalar(Scalar::I64(number)),
            Err(_) => Field::Json(number.into()),
        }
    }

    /// The value as JSON.
    pub fn into_json(self) -> Value {
        match self {
            Field::Json(value) => value,
            other => other.as_scalar().map_or(Value::Null, scalar_to_json),
        }
    }

    /// The value as a scalar; none for an unchanged one, an array, an object, and an integer beyond `i64`.
    pub fn as_scalar(&self) -> Option<Scalar<'_>> {
        match self {
            Field::Scalar(value) => Some(*value),
            Field::Text(text) => Some(Scalar::Str(text)),
            Field::Json(Value::Null) => Some(Scalar::Null),
            Field::Json(Value::Bool(value)) => Some(Scalar::Bool(*value)),
            Field::Json(Value::String(text)) => Some(Scalar::Str(text)),
            Field::Json(value) if value.is_f64() => value.as_f64().map(Scalar::F64),
            Field::Json(value) => value.as_i64().map(Scalar::I64),
            Field::Unchanged => None,
        }
    }

    /// Whether the field is present, and null.
    pub fn is_null(&self) -> bool {
        matches!(self, Field::Scalar(Scalar::Null) | Field::Json(Value::Null))
    }

    /// Turns an array, an object or an integer beyond `i64` into its JSON text, which an expression can read.
    pub fn flattened(self) -> Self {
        match &self {
            Field::Json(value) if self.as_scalar().is_none() => Field::Text(value.to_string().into()),
            _ => self,
        }
    }

    /// Converts the value to the type of the column at `index`, and sets that column.
    #[inline]
    pub(super) fn set(&self, builder: &mut Builder<'_>, index: usize) -> Result<()> {
        let column = &builder.schema().columns()[index];
        match self {
            Field::Scalar(value) => set_scalar(builder, index, column.kind, *value),
            Field::Json(json) => match (column.kind, self.as_scalar()) {
                (Kind::Str, None) => builder.set(index, Scalar::Str(&json.to_string())),
                // JSON has its own forms for bytes (base64) and for vectors (arrays).
                (Kind::Bytes, _) | (_, None) => set_json(builder, index, json),
                (kind, Some(value)) => set_scalar(builder, index, kind, value),
            },
            Field::Unchanged => Ok(()),
            Field::Text(text) => match column.kind {
                Kind::Str => builder.set(index, Scalar::Str(text)),
                Kind::Bytes if text.is_empty() => builder.set(index, Scalar::Bytes(&[])),
                // 14 digits may spell a date and a time, such as `20240229120000`. `set_scalar` rejects
                // those, instead of reading them as milliseconds.
                Kind::Timestamp
                    if text.len() == 14
                        && let Ok(number) = text.parse() =>
                {
                    set_scalar(builder, index, Kind::Timestamp, Scalar::I64(number))
                }
                _ => set_text(builder, index, text.trim()),
            },
        }
    }

    /// Converts the value to a key. `kind` is the map's key type, or `None` if it takes keys of any type.
    pub(super) fn into_key(self, kind: Option<KeyKind>) -> Result<Key> {
        match self {
            Field::Scalar(Scalar::I32(number)) => Field::Scalar(Scalar::I64(number.into())).into_key(kind),
            Field::Scalar(Scalar::I64(number)) if kind == Some(KeyKind::I64) => Ok(Key::from(number)),
            Field::Scalar(Scalar::I64(number)) => parse_key(&number.to_string(), kind),
            Field::Scalar(Scalar::Str(text)) => parse_key(text, kind),
            Field::Scalar(Scalar::Bytes(bytes)) => match (kind, str::from_utf8(bytes)) {
                // The key stays binary if the map asks for that, or if it takes any type and this is not
                // text.
                (Some(KeyKind::Bytes), _) | (None, Err(_)) if !bytes.is_empty() => {
                    Ok(Key::new(KeyRef::Bytes(bytes), None)?)
                }
                (_, Ok(text)) => parse_key(text, kind),
                (_, Err(_)) => Err(Error::invalid("the key is not UTF-8")
                    .hint("write keys as text, integers in decimal, or give the map keys of type bytes")),
            },
            Field::Scalar(Scalar::F64(number)) if let Some(number) = whole(number) => {
                parse_key(&number.to_string(), kind)
            }
            Field::Scalar(other) => Err(not_a_key(&other)),
            Field::Text(text) => parse_key(&text, kind),
            Field::Json(Value::String(text)) => parse_key(&text, kind),
            Field::Json(Value::Number(number)) if !number.is_f64() => parse_key(&number.to_string(), kind),
            // A float may have been rounded, so it is a key only if it stands for exactly one integer.
            Field::Json(other) => match other.as_f64().and_then(whole) {
                Some(number) => parse_key(&number.to_string(), kind),
                None => Err(not_a_key(&other)),
            },
            Field::Unchanged => Err(not_a_key(&"a value that the change leaves out")),
        }
    }
}

/// Parses a key, without an affinity (the optional part that decides its partition). An empty key is
/// rejected, because all records without a key would share one row.
fn parse_key(text: &str, kind: Option<KeyKind>) -> Result<Key> {
    if text.trim().is_empty() {
        return Err(Error::invalid("the key is empty").hint("give each record its key"));
    }
    Key::parse(text, kind, None)
}

fn not_a_key(value: &dyn Display) -> Error {
    Error::invalid(format!("{value} is not a key")).hint("a key is a string, or an integer of up to 64 bits")
}

/// Converts a float without a fraction to an integer. `None` from 2^53 on, where several integers round to
/// the same float.
pub(super) fn whole(number: f64) -> Option<i64> {
    const EXACT_BELOW: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

    let is_exact_integer = number.fract() == 0.0 && number.abs() < EXACT_BELOW;
    is_exact_integer.then_some(number as i64)
}

/// Sets the column at `index`, which is of type `kind`, to a typed value. In addition to the conversions that
/// [`Builder::set`] makes for any client, this makes those that lose nothing.
#[inline]
fn set_scalar(builder: &mut Builder<'_>, index: usize, kind: Kind, value: Scalar<'_>) -> Result<()> {
    /// The number of digits of epoch milliseconds from 2001 to 2286.
    const MILLIS_DIGITS: usize = 13;

    match (kind, value) {
        (Kind::Str, Scalar::Str(_) | Scalar::Null) | (Kind::Bytes, _) => builder.set(index, value),
        (Kind::Str, Scalar::Bytes(bytes)) => {
            builder.set(index, str::from_utf8(bytes).map_or(value, Scalar::Str))
        }
        (Kind::Str, Scalar::Vector(_) | Scalar::List(_)) => {
            builder.set(index, Scalar::Str(&scalar_to_json(value).to_string()))
        }
        // Data frames write NaN for a missing text.
        (Kind::Str, _) if value.as_f64().is_some_and(f64::is_nan) => builder.set(index, Scalar::Null),
        (Kind::Str, _) => builder.set(index, Scalar::Str(&value.to_string())),
        // A string is read as milliseconds, by `set_text` below, only if it has their usual length. Digits of
        // another length may spell a date, such as `202402291200`.
        (Kind::Timestamp, Scalar::Str(text)) if !matches!(text.len(), 0 | MILLIS_DIGITS) => {
            builder.set(index, value)
        }
        // As milliseconds, these numbers would be in the 26th or 27th century.
        (Kind::Timestamp, Scalar::I64(number @ 19_000_000_000_000..21_000_000_000_000)) => {
            Err(Error::invalid(format!("{number} looks like the digits of a date, not milliseconds")))
        }
        (_, Scalar::Str(text)) => set_text(builder, index, text.trim()),
        (
            Kind::Bool,
            Scalar::I32(0 | 1) | Scalar::I64(0 | 1) | Scalar::F32(0.0 | 1.0) | Scalar::F64(0.0 | 1.0),
        ) => builder.set(index, Scalar::Bool(value.as_i64() == Some(1))),
        _ => builder.set(index, value),
    }
}
