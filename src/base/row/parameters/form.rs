//! The serialized forms of a [`Parameter`], the value of a placeholder in SQL: plain JSON for clients, and a
//! tagged form between nodes. In JSON, a type that JSON lacks is an object with one member, such as
//! `{"interval_ms": 5}`.

use std::{borrow::Cow, fmt};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use embergrid_types::Timestamp;
use schemars::{JsonSchema, SchemaGenerator, json_schema};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, MapAccess, SeqAccess, Visitor},
};

use super::{MAX_PARAMETER_VALUES, Parameter};
use crate::row::{Kind, ListKind, Scalar, special_float};

const TYPED: &str = "an object with one of `timestamp`, `interval_ms`, `bytes` and `float`";

/// The form for a format that does not describe itself.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Parameter")]
enum Tagged {
    Null,
    NullOf(Kind),
    Bool(bool),
    Int(i64),
    Float(f64),
    Str(String),
    Bytes(Vec<u8>),
    Timestamp(Timestamp),
    Interval(i64),
    Vector(Vec<f32>),
    List(Vec<Parameter>),
    EmptyList(ListKind),
}

impl Serialize for Parameter {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return Tagged::serialize(self, serializer);
        }

        let typed = |serializer: S, name: &str, value: Scalar<'_>| serializer.collect_map([(name, value)]);
        match self {
            Parameter::Null | Parameter::NullOf(_) => serializer.serialize_none(),
            Parameter::Bool(value) => serializer.serialize_bool(*value),
            Parameter::Int(number) => serializer.serialize_i64(*number),
            Parameter::Float(number) if number.is_finite() => serializer.serialize_f64(*number),
            Parameter::Float(number) => typed(serializer, "float", Scalar::F64(*number)),
            Parameter::Str(text) => serializer.serialize_str(text),
            Parameter::Bytes(bytes) => typed(serializer, "bytes", Scalar::Bytes(bytes)),
            Parameter::Timestamp(at) => typed(serializer, "timestamp", Scalar::Timestamp(*at)),
            Parameter::Interval(ms) => typed(serializer, "interval_ms", Scalar::I64(*ms)),
            Parameter::Vector(elements) => {
                serializer.collect_seq(elements.iter().copied().map(Parameter::from))
            }
            Parameter::List(_) | Parameter::EmptyList(_) => serializer.collect_seq(self.elements()),
        }
    }
}

impl<'de> Deserialize<'de> for Parameter {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match deserializer.is_human_readable() {
            true => deserializer.deserialize_any(Json { is_element: false }),
            false => Tagged::deserialize(deserializer),
        }
    }
}

/// Reads the JSON form of a parameter.
struct Json {
    /// Whether the value is an element of a list, and so must not be a list itself.
    is_element: bool,
}

impl<'de> de::DeserializeSeed<'de> for Json {
    type Value = Parameter;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Parameter, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Json {
    type Value = Parameter;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a value, an array of values, or {TYPED}")
    }

    fn visit_unit<E>(self) -> Result<Parameter, E> {
        Ok(Parameter::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Parameter, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, number: i64) -> Result<Parameter, E> {
        Ok(number.into())
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Parameter, E> {
        number.try_into().map(Parameter::Int).map_err(|_| E::custom("a parameter is an integer beyond i64"))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Parameter, E> {
        Ok(number.into())
    }

    fn visit_str<E>(self, text: &str) -> Result<Parameter, E> {
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Parameter, A::Error> {
        if self.is_element {
            return Err(de::Error::custom("a list holds single values, not lists or vectors"));
        }

        let mut values = Vec::new();
        while let Some(value) = elements.next_element_seed(Json { is_element: true })? {
            if values.len() == MAX_PARAMETER_VALUES {
                return Err(de::Error::custom(format!("a list has more than {MAX_PARAMETER_VALUES} values")));
            }
            values.push(value);
        }
        Ok(Parameter::List(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Parameter, A::Error> {
        let (value, expected) = match fields.next_key::<String>()?.as_deref() {
            Some("timestamp") => (
                Timestamp::from_rfc3339(&fields.next_value::<String>()?).map(Parameter::Timestamp),
                "a `timestamp` in RFC 3339, such as 2024-01-31T12:00:00Z",
            ),
            Some("interval_ms") => (Some(Parameter::Interval(fields.next_value()?)), TYPED),
            Some("bytes") => (
                STANDARD.decode(fields.next_value::<String>()?).ok().map(Parameter::Bytes),
                "`bytes` in base64",
            ),
            Some("float") => (
                special_float(&fields.next_value::<String>()?).map(Parameter::Float),
                "the `float` NaN, Infinity or -Infinity",
            ),
            _ => (None, TYPED),
        };

        let value = value.ok_or_else(|| de::Error::custom(format!("a parameter is not {expected}")))?;
        match fields.next_key::<de::IgnoredAny>()? {
            None => Ok(value),
            Some(_) => Err(de::Error::custom(format!("a parameter is not {TYPED}"))),
        }
    }
}

impl JsonSchema for Parameter {
    fn schema_name() -> Cow<'static, str> {
        "Parameter".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> schemars::Schema {
        json_schema!({
            "type": ["null", "boolean", "number", "string", "array", "object"],
            "items": { "type": ["null", "boolean", "number", "string", "object"] },
            "description": "An array is a list, as in `IN (:name)`, or a vector. What JSON lacks is an object: \
                `{\"timestamp\": \"2024-01-31T12:00:00Z\"}`, `{\"interval_ms\": 60000}`, \
                `{\"bytes\": BASE64}` or `{\"float\": \"Infinity\"}`.",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_the_type_of_each_value() {
        let text = r#"[null,true,-7,1.0,"O'Hara",{"timestamp":"2024-01-31T12:00:00Z"},{"interval_ms":5},{"bytes":"AP8="},{"float":"Infinity"}]"#;
        let list: Parameter = serde_json::from_str(text).unwrap();
        assert_eq!(list.elements()[3..5], [Parameter::Float(1.0), "O'Hara".into()]);
        assert_eq!(serde_json::from_str::<Parameter>(&serde_json::to_string(&list).unwrap()).unwrap(), list);
        for wrong in ["[[1]]", "{}", r#"{"bytes":"!"}"#, r#"{"interval_ms":1,"x":2}"#, "9223372036854775808"]
        {
            assert!(serde_json::from_str::<Parameter>(wrong).is_err(), "{wrong}");
        }
    }
}
