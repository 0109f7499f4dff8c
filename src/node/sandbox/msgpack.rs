//! Converts between MessagePack and the grid's scalars, columns and JSON.
//!
//! All values enter and leave an entry processor, a user's WebAssembly module, as MessagePack. Unlike JSON,
//! it is cheap to parse in an interpreter. In error messages, "it" is the processor.

use embergrid_base::row::{Builder, Kind, Scalar, set_json};
use embergrid_types::{Error, Result};
use rmpv::{ValueRef, decode::read_value_ref_with_max_depth, encode::write_value_ref};
use serde::{Serialize, Serializer, ser::Error as _};
use serde_json::Value as Json;

/// The nesting limit of the decoder, which counts two for each level. It keeps replies readable for clients,
/// whose JSON parsers stop at 128 levels.
const MAX_DEPTH: usize = 128;

pub(super) fn encode(value: &ValueRef<'_>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(64);
    // Cannot fail: a vector takes any bytes.
    let _ = write_value_ref(&mut bytes, value);
    bytes
}

/// Decodes exactly one value.
pub(super) fn decode(mut bytes: &[u8]) -> Result<ValueRef<'_>> {
    match read_value_ref_with_max_depth(&mut bytes, MAX_DEPTH) {
        Ok(value) if bytes.is_empty() => Ok(value),
        Ok(_) => Err(Error::invalid(format!(
            "it passes a MessagePack value with {} more bytes after it",
            bytes.len()
        ))),
        Err(error) => Err(Error::invalid(format!("it passes malformed MessagePack: {error}"))),
    }
}

/// A timestamp becomes its milliseconds, and a vector or a list an array.
pub(super) fn from_scalar(value: Scalar<'_>) -> ValueRef<'_> {
    match value {
        Scalar::Null => ValueRef::Nil,
        Scalar::Bool(value) => ValueRef::Boolean(value),
        Scalar::I32(value) => value.into(),
        Scalar::I64(value) => value.into(),
        Scalar::F32(value) => value.into(),
        Scalar::F64(value) => value.into(),
        Scalar::Str(text) => text.into(),
        Scalar::Bytes(bytes) => bytes.into(),
        Scalar::Timestamp(at) => at.0.into(),
        Scalar::Vector(vector) => ValueRef::Array(vector.iter().map(ValueRef::F32).collect()),
        Scalar::List(list) => ValueRef::Array(list.iter().map(from_scalar).collect()),
    }
}

/// None for a container, an integer beyond `i64` and malformed text. A NaN loses its sign and payload, which
/// depend on the hardware that has computed it.
pub(super) fn to_scalar<'a>(value: &ValueRef<'a>) -> Option<Scalar<'a>> {
    Some(match *value {
        ValueRef::Nil => Scalar::Null,
        ValueRef::Boolean(value) => Scalar::Bool(value),
        ValueRef::Integer(value) => Scalar::I64(value.as_i64()?),
        ValueRef::F32(value) => Scalar::F32(if value.is_nan() { f32::NAN } else { value }),
        ValueRef::F64(value) => Scalar::F64(if value.is_nan() { f64::NAN } else { value }),
        ValueRef::String(text) => Scalar::Str(text.into_str()?),
        ValueRef::Binary(bytes) => Scalar::Bytes(bytes),
        ValueRef::Array(_) | ValueRef::Map(_) | ValueRef::Ext(..) => return None,
    })
}

pub(super) fn map<'a>(members: impl Iterator<Item = (&'a str, Scalar<'a>)>) -> ValueRef<'a> {
    ValueRef::Map(members.map(|(name, value)| (name.into(), from_scalar(value))).collect())
}

/// The members of a map whose keys are names.
pub(super) fn members<'a>(value: &'a ValueRef<'a>) -> Result<Vec<(&'a str, &'a ValueRef<'a>)>> {
    let ValueRef::Map(members) = value else {
        return Err(Error::invalid("expected a struct, or a map from names to values"));
    };
    members.iter().map(|(name, value)| Ok((text(name)?, value))).collect()
}

pub(super) fn text<'a>(value: &ValueRef<'a>) -> Result<&'a str> {
    to_scalar(value)
        .and_then(|value| value.as_str())
        .ok_or_else(|| Error::invalid("a name must be a UTF-8 string"))
}

/// Binary data, text, or an array of bytes, which is how serde writes a `Vec<u8>`.
pub(super) fn bytes(value: &ValueRef<'_>) -> Option<Vec<u8>> {
    match value {
        ValueRef::Binary(bytes) => Some(bytes.to_vec()),
        ValueRef::String(text) => Some(text.as_bytes().to_vec()),
        ValueRef::Array(elements) => elements.iter().map(|byte| byte.as_u64()?.try_into().ok()).collect(),
        _ => None,
    }
}

/// Sets the column `at`, with the same conversions and checks as for a client's value.
pub(super) fn set_column(builder: &mut Builder<'_>, at: usize, value: &ValueRef<'_>) -> Result<()> {
    let column = &builder.schema().columns()[at];
    if column.kind == Kind::Bytes && matches!(value, ValueRef::String(_)) {
        return Err(Error::invalid(format!(
            "the column `{}` is bytes, and a string may be text or base64",
            column.name
        ))
        .hint("pass the bytes themselves: binary, or an array of numbers"));
    }
    if column.kind == Kind::Bytes
        && let Some(bytes) = bytes(value)
    {
        return builder.set(at, Scalar::Bytes(&bytes));
    }

    match to_scalar(value) {
        Some(scalar) => builder.set(at, scalar),
        // A vector, a list, a large integer, or something that no column holds.
        None => match serde_json::to_value(AsJson(value)) {
            Ok(json) => set_json(builder, at, &json),
            Err(error) => Err(Error::invalid(format!("the column `{}`: {error}", column.name))),
        },
    }
}

/// Encodes the argument of a call. An empty one is nil.
pub(super) fn from_json(text: &str) -> Result<Vec<u8>> {
    fn convert(json: &Json) -> ValueRef<'_> {
        match json {
            Json::Null => ValueRef::Nil,
            Json::Bool(value) => ValueRef::Boolean(*value),
            Json::Number(number) => {
                let integer = number.as_i64().map(ValueRef::from).or(number.as_u64().map(ValueRef::from));
                integer.or(number.as_f64().map(ValueRef::F64)).unwrap_or(ValueRef::Nil)
            }
            Json::String(text) => text.as_str().into(),
            Json::Array(elements) => ValueRef::Array(elements.iter().map(convert).collect()),
            Json::Object(members) => ValueRef::Map(
                members.iter().map(|(name, value)| (name.as_str().into(), convert(value))).collect(),
            ),
        }
    }

    let json = if text.is_empty() { Ok(Json::Null) } else { serde_json::from_str(text) };
    json.map(|json| encode(&convert(&json)))
        .map_err(|error| Error::invalid(format!("the argument cannot be read: {error}")))
}

/// Converts the value that a call returns. As in rows, bytes are base64, and floats that JSON lacks are
/// strings.
pub(super) fn to_json(value: &ValueRef<'_>) -> Result<String> {
    serde_json::to_string(&AsJson(value))
        .map_err(|error| Error::invalid(format!("it returns a value that JSON cannot hold: {error}")))
}

struct AsJson<'a>(&'a ValueRef<'a>);

impl Serialize for AsJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        match (self.0, to_scalar(self.0)) {
            (_, Some(scalar)) => scalar.serialize(serializer),
            (ValueRef::Integer(large), _) => serializer.serialize_u64(large.as_u64().unwrap_or_default()),
            (ValueRef::Array(elements), _) => serializer.collect_seq(elements.iter().map(AsJson)),
            (ValueRef::Map(members), _) => {
                serializer.collect_map(members.iter().map(|(name, value)| (AsJson(name), AsJson(value))))
            }
            _ => Err(S::Error::custom("an extension type, or a string that is not UTF-8")),
        }
    }
}
