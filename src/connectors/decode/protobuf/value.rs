//! Protobuf's values as fields. Messages, lists and maps become JSON.

use std::borrow::Cow;

use embergrid_base::row::Scalar;
use embergrid_types::Timestamp;
use prost_reflect::{DynamicMessage, Kind, MapKey, MessageDescriptor, ReflectMessage, Value};
use serde_json::Value as Json;

use crate::decode::Field;

/// Whether a message type is one of those that stand for JSON.
pub(super) fn is_json(message: &MessageDescriptor) -> bool {
    matches!(
        message.full_name(),
        "google.protobuf.Struct" | "google.protobuf.Value" | "google.protobuf.ListValue"
    )
}

/// A value of a message, or a default, which is owned.
pub(super) fn field<'a>(value: Cow<'a, Value>, kind: &Kind) -> Field<'a> {
    match value {
        Cow::Borrowed(Value::String(text)) => Field::Scalar(Scalar::Str(text)),
        Cow::Borrowed(Value::Bytes(bytes)) => Field::Scalar(Scalar::Bytes(bytes)),
        Cow::Borrowed(Value::Message(inner)) => message(inner),
        other => copy(&other, kind),
    }
}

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
            let known = kind.as_enum().and_then(|names| names.get_value(*number));
            Field::Json(known.map_or_else(|| number.to_string(), |known| known.name().to_owned()).into())
        }
        Value::List(elements) => Field::Json(elements.iter().map(|element| json(element, kind)).collect()),
        Value::Map(entries) => {
            let kind = kind
                .as_message()
                .and_then(|entry| entry.get_field(2))
                .map_or(Kind::String, |value| value.kind());
            Field::Json(entries.iter().map(|(key, value)| (key_text(key), json(value, &kind))).collect())
        }
    }
}

fn json(value: &Value, kind: &Kind) -> Json {
    match value {
        // The fast path of vectors.
        Value::F32(number) if number.is_finite() => f64::from(*number).into(),
        _ => copy(value, kind).into_json(),
    }
}

fn key_text(key: &MapKey) -> String {
    key.as_str().map_or_else(|| json(&key.clone().into(), &Kind::String).to_string(), str::to_owned)
}

/// A `Timestamp` as a time, a wrapper such as `DoubleValue` as its value, and a `Struct` as its JSON. Any
/// other message is an object of the fields that are set.
pub(super) fn message(message: &DynamicMessage) -> Field<'_> {
    let descriptor = message.descriptor();
    match (descriptor.full_name().strip_prefix("google.protobuf."), descriptor.get_field(1)) {
        (Some("Timestamp"), _) => {
            let seconds = message.get_field_by_number(1).and_then(|value| value.as_i64()).unwrap_or(0);
            let nanos = message.get_field_by_number(2).and_then(|value| value.as_i32()).unwrap_or(0);
            let millis = seconds.saturating_mul(1_000).saturating_add(nanos.div_euclid(1_000_000).into());
            Field::Scalar(Scalar::Timestamp(Timestamp(millis)))
        }
        (Some("Value"), _) => match message.fields().find(|(choice, _)| choice.name() != "null_value") {
            Some((choice, value)) => field(Cow::Borrowed(value), &choice.kind()),
            None => Field::Scalar(Scalar::Null),
        },
        // The default of a message field could contain itself without end.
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
