//! The fields of a record, and their conversion to keys and column values.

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
    /// A value that an update has not changed, and that the origin has left out, such as one in PostgreSQL's
    /// TOAST.
    Unchanged,
}

/// A record with named fields.
pub trait Fields {
    /// The field of an input; none if the record does not have it, which is not the same as null.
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
        i64::try_from(number)
            .map_or_else(|_| Field::Json(number.into()), |number| Field::Scalar(Scalar::I64(number)))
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

    /// Turns JSON that is no scalar into its text.
    pub fn flattened(self) -> Self {
        match &self {
            Field::Json(value) if self.as_scalar().is_none() => Field::Text(value.to_string().into()),
            _ => self,
        }
    }

    /// Sets the column `at` to this value.
    #[inline]
    pub(super) fn set(&self, builder: &mut Builder<'_>, at: usize) -> Result<()> {
        let column = &builder.schema().columns()[at];
        match self {
            Field::Scalar(value) => set_scalar(builder, at, column.kind, *value),
            Field::Json(json) => match (column.kind, self.as_scalar()) {
                (Kind::Str, None) => builder.set(at, Scalar::Str(&json.to_string())),
                (Kind::Bytes, _) | (_, None) => set_json(builder, at, json),
                (kind, Some(value)) => set_scalar(builder, at, kind, value),
            },
            Field::Unchanged => Ok(()),
            Field::Text(text) => match column.kind {
                Kind::Str => builder.set(at, Scalar::Str(text)),
                Kind::Bytes if text.is_empty() => builder.set(at, Scalar::Bytes(&[])),
                Kind::Timestamp
                    if text.len() == 14
                        && let Ok(number) = text.parse() =>
                {
                    set_scalar(builder, at, Kind::Timestamp, Scalar::I64(number))
                }
                _ => set_text(builder, at, text.trim()),
            },
        }
    }

    /// Converts it to a key of a map's key type. An empty key is refused: all records without one would share
    /// a row.
    pub(super) fn into_key(self, kind: Option<KeyKind>) -> Result<Key> {
        let parse = |text: &str| match text.trim().is_empty() {
            true => Err(Error::invalid("the key is empty").hint("give each record its key")),
            false => Key::parse(text, kind, None),
        };
        let not_a_key = |value: &dyn Display| {
            Err(Error::invalid(format!("{value} is not a key"))
                .hint("a key is a string, or an integer of up to 64 bits"))
        };
        match self {
            Field::Scalar(Scalar::I32(number)) => Field::Scalar(Scalar::I64(number.into())).into_key(kind),
            Field::Scalar(Scalar::I64(number)) if kind == Some(KeyKind::I64) => Ok(Key::from(number)),
            Field::Scalar(Scalar::I64(number)) => parse(&number.to_string()),
            Field::Scalar(Scalar::Str(text)) => parse(text),
            Field::Scalar(Scalar::Bytes(bytes)) => match (kind, str::from_utf8(bytes)) {
                (Some(KeyKind::Bytes), _) | (None, Err(_)) if !bytes.is_empty() => {
                    Ok(Key::new(KeyRef::Bytes(bytes), None)?)
                }
                (_, Ok(text)) => parse(text),
                (_, Err(_)) => Err(Error::invalid("the key is not UTF-8")
                    .hint("write keys as text, integers in decimal, or give the map keys of type bytes")),
            },
            Field::Scalar(Scalar::F64(number)) if let Some(number) = whole(number) => {
                parse(&number.to_string())
            }
            Field::Scalar(other) => not_a_key(&other),
            Field::Text(text) => parse(&text),
            Field::Json(Value::String(text)) => parse(&text),
            // A float may have been rounded.
            Field::Json(Value::Number(number)) if !number.is_f64() => parse(&number.to_string()),
            Field::Json(other) => other
                .as_f64()
                .and_then(whole)
                .map_or_else(|| not_a_key(&other), |number| parse(&number.to_string())),
            Field::Unchanged => not_a_key(&"a value that the change leaves out"),
        }
    }
}

/// The integer of a whole float, if no other integer rounds to the same float.
pub(super) fn whole(number: f64) -> Option<i64> {
    (number.fract() == 0.0 && number.abs() < (1_u64 << f64::MANTISSA_DIGITS) as f64).then_some(number as i64)
}

/// Sets a column to a typed value. Beyond the conversions of the SDK, it makes those that lose nothing.
#[inline]
fn set_scalar(builder: &mut Builder<'_>, at: usize, kind: Kind, value: Scalar<'_>) -> Result<()> {
    /// The digits of epoch milliseconds from 2001 to 2286. Other lengths may be dates, as `202402291200`.
    const MILLIS_DIGITS: usize = 13;
    match (kind, value) {
        (Kind::Str, Scalar::Str(_) | Scalar::Null) | (Kind::Bytes, _) => builder.set(at, value),
        (Kind::Str, Scalar::Bytes(bytes)) => {
            builder.set(at, str::from_utf8(bytes).map_or(value, Scalar::Str))
        }
        (Kind::Str, Scalar::Vector(_)) => builder.set(at, Scalar::Str(&scalar_to_json(value).to_string())),
        // Data frames write NaN for a missing text.
        (Kind::Str, _) if value.as_f64().is_some_and(f64::is_nan) => builder.set(at, Scalar::Null),
        (Kind::Str, _) => builder.set(at, Scalar::Str(&value.to_string())),
        (Kind::Timestamp, Scalar::Str(text)) if !matches!(text.len(), 0 | MILLIS_DIGITS) => {
            builder.set(at, value)
        }
        // As milliseconds, these would be in the 26th or 27th century.
        (Kind::Timestamp, Scalar::I64(number @ 19_000_000_000_000..21_000_000_000_000)) => {
            Err(Error::invalid(format!("{number} looks like the digits of a date, not milliseconds")))
        }
        (_, Scalar::Str(text)) => set_text(builder, at, text.trim()),
        (
            Kind::Bool,
            Scalar::I32(0 | 1) | Scalar::I64(0 | 1) | Scalar::F32(0.0 | 1.0) | Scalar::F64(0.0 | 1.0),
        ) => builder.set(at, Scalar::Bool(value.as_i64() == Some(1))),
        _ => builder.set(at, value),
    }
}
