//! Reads JSON values without their nested contents.
//!
//! A whole [`Value`] may take a hundred times the memory of its text. A column holds only a scalar or a flat
//! array, so anything deeper is skipped while it is parsed.

use std::fmt;

use serde::de::{
    self, Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use serde_json::{Map, Value};

use super::kind::MAX_VECTOR;

/// A JSON scalar. An array or an object is skipped, and stands here as an empty one.
#[derive(Debug)]
pub struct Shallow(pub Value);

impl<'de> Deserialize<'de> for Shallow {
    fn deserialize<D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        Depth::Scalar.deserialize(json).map(Shallow)
    }
}

/// The part of a value that is kept.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// A scalar. An array or an object becomes an empty one.
    Scalar,
    /// Also the scalars of an array, up to the length of the longest vector or list.
    Array,
}

impl<'de> DeserializeSeed<'de> for Depth {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Value, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Depth {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Value, A::Error> {
        let mut elements: Vec<Value> = Vec::new();
        if self == Depth::Scalar {
            return IgnoredAny.visit_seq(array).map(|_| elements.into());
        }

        while let Some(Shallow(element)) = array.next_element()? {
            if elements.len() == MAX_VECTOR as usize {
                return Err(de::Error::custom(format_args!("an array has more than {MAX_VECTOR} elements")));
            }
            elements.push(element);
        }
        Ok(elements.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<Value, A::Error> {
        IgnoredAny.visit_map(members).map(|_| Map::new().into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(depth: Depth, text: &str) -> serde_json::Result<Value> {
        depth.deserialize(&mut serde_json::Deserializer::from_str(text))
    }

    #[test]
    fn nested_values_are_not_kept() {
        let array = r#"[1.5, "a", null, [1], {"b": [2]}]"#;
        assert_eq!(read(Depth::Scalar, array).unwrap(), json!([]));
        assert_eq!(read(Depth::Array, array).unwrap(), json!([1.5, "a", null, [], {}]));
        assert_eq!(read(Depth::Array, r#"{"a": 1}"#).unwrap(), json!({}));
    }

    #[test]
    fn a_vector_is_bounded_while_it_is_read() {
        let unclosed = format!("[{}", "0,".repeat(MAX_VECTOR as usize + 1));
        assert!(read(Depth::Array, &unclosed).unwrap_err().to_string().contains("more than 65536 elements"));
    }
}
