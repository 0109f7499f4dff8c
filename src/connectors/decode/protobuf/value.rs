//! Converts Protobuf's values to [`Field`]s, the form in which a source connector takes the values of any
//! encoding before it builds a row from them.
//!
//! Scalars keep their types, and enums become their names. Messages, lists and maps become JSON, except for
//! the well-known types that stand for a single value.

use std::borrow::Cow;

use embergrid_base::row::Scalar;
use embergrid_types::Timestamp;
use prost_reflect::{DynamicMessage, Kind, MapKey, MessageDescriptor, ReflectMessage, Value};
use serde_json::Value as Json;

use crate::decode::Field;

/// Whether a message type is one of the well-known types that stand for JSON.
pub(super) fn is_json(message: &MessageDescriptor) -> bool {
    matches!(
        message.full_name(),
        "google.protobuf.Struct" | "google.protobuf.Value" | "google.protobuf.ListValue"
    )
}

/// Converts a value of type `kind`. Strings and bytes that are borrowed from a message are not copied. An
/// owned value is a field's default.
pub(super) fn field<'a>(value: Cow<'a, Value>, kind: &Kind) -> Field<'a> {
    match value {
        Cow::Borrowed(Value::String(text)) => Field::Scalar(Scalar::Str(text)),
        Cow::Borrowed(Value::Bytes(bytes)) => Field::Scalar(Scalar::Bytes(bytes)),
        Cow::Borrowed(Value::Message(inner)) => message(inner),
        other => copy(&other, kind),
    }
}

/// Converts a value to a field that borrows nothing.
fn copy(value: &Value, kind: &Kind) -> Field<'static> {
    match value {
        Value::Bool(value) => Field::Scalar(Scalar::Bool(*value)),
        Value::I32(value) => Field::Scalar(Scalar::I32(*value)),
        Value::I64(value) => Field::Scalar(Scalar::I64(*value)),
        Value::U32(value) => Field::unsigned((*value).into()),
        Value::U64(value) => Field::unsigned(*value),
        Value::F32(value) => Field::Scalar(Scalar::F32(*value)),
        Value::F64(value) => Field::Scalar(Scalar::F64(*value)),
        Value::String(text) => Field::Json(text.as_str().into()),
        Value::Bytes(bytes) => Field::Json(Field::Scalar(Scalar::Bytes(bytes)).into_json()),
        Value::Message(inner) => Field::Json(message(inner).into_json()),
        Value::EnumNumber(number) => {
            // The producer may have a newer schema, with values that the descriptor does not name.
            let name = match kind.as_enum().and_then(|names| names.get_value(*number)) {
                Some(known) => known.name().to_owned(),
                None => number.to_string(),
            };
            Field::Json(name.into())
        }
        Value::List(elements) => Field::Json(elements.iter().map(|element| json(element, kind)).collect()),
        Value::Map(entries) => {
            // The type of a map is that of its entries, which are messages with the value as field 2.
            let value_field = kind.as_message().and_then(|entry| entry.get_field(2));
            let value_kind = value_field.map_or(Kind::String, |field| field.kind());
            Field::Json(
                entries.iter().map(|(key, value)| (key_text(key), json(value, &value_kind))).collect(),
            )
        }
    }
}

fn json(value: &Value, kind: &Kind) -> Json {
    match value {
        // A vector has many of these, so convert them directly.
        Value::F32(number) if number.is_finite() => f64::from(*number).into(),
        _ => copy(value, kind).into_json(),
    }
}

/// The key of a map as the name of a JSON member. A number or a boolean is written as in JSON.
fn key_text(key: &MapKey) -> String {
    match key.as_str() {
        Some(text) => text.to_owned(),
        None => json(&key.clone().into(), &Kind::String).to_string(),
    }
}

/// Converts a message. A `Timestamp` becomes a time, a wrapper such as `DoubleValue` its value, and a
/// `Struct` its JSON. Any other message becomes an object of the fields that are set.
pub(super) fn message(message: &DynamicMessage) -> Field<'_> {
    let descriptor = message.descriptor();
    let well_known_name = descriptor.full_name().strip_prefix("google.protobuf.");

    match (well_known_name, descriptor.get_field(1)) {
        (Some("Timestamp"), _) => {
            let seconds = message.get_field_by_number(1).and_then(|value| value.as_i64()).unwrap_or(0);
            let nanos = message.get_field_by_number(2).and_then(|value| value.as_i32()).unwrap_or(0);
            let millis = seconds.saturating_mul(1_000).saturating_add(nanos.div_euclid(1_000_000).into());
            Field::Scalar(Scalar::Timestamp(Timestamp(millis)))
        }
        // A `Value` is a `oneof` of the types of JSON.
        (Some("Value"), _) => match message.fields().find(|(choice, _)| choice.name() != "null_value") {
            Some((choice, value)) => field(Cow::Borrowed(value), &choice.kind()),
            None => Field::Scalar(Scalar::Null),
        },
        // A wrapper, a `Struct` and a `ListValue` have their content in field 1, which has no presence in the
        // real types. The check guards against a forged descriptor that declares the field as a message of
        // its own type: following its defaults would recurse without end.
        (Some(name), Some(only))
            if (name == "Struct" || name.ends_with("Value")) && !only.supports_presence() =>
        {
            field(message.get_field(&only), &only.kind())
        }
        _ => Field::Json(
            message
                .fields()
                .map(|(member, value)| (member.name().to_owned(), json(value, &member.kind())))
                .collect(),
        ),
    }
}
