//! Transcodes a document from JSON to TOML, token by token, so that both have one parser and one set of
//! limits.
//!
//! Tables are written inline, so no name is repeated. A member whose value is null is left out.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

/// The TOML document for a JSON object.
pub(super) fn json_to_toml(json: &str) -> serde_json::Result<String> {
    let mut toml = String::new();
    let mut json = serde_json::Deserializer::from_str(json);
    json.deserialize_map(Writer { toml: &mut toml, position: Position::Root })?;
    json.end().map(|()| toml)
}

/// A string as a TOML literal on one line. TOML has the escapes of JSON, and forbids one more character.
pub fn toml_string(text: &str) -> String {
    Value::from(text).to_string().replace('\x7f', "\\u007f")
}

/// Appends one value.
struct Writer<'a> {
    toml: &'a mut String,
    position: Position,
}

#[derive(PartialEq)]
enum Position {
    Root,
    Member,
    Element,
}

impl Writer<'_> {
    fn write<E>(self, text: &str) -> Result<(), E> {
        self.toml.push_str(text);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Writer<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Writer<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any valid TOML value")
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<(), E> {
        match self.position {
            Position::Member => Ok(()),
            _ => Err(E::custom("expected a value, got null")),
        }
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.write(&value.to_string())
    }

    fn visit_i64<E>(self, value: i64) -> Result<(), E> {
        self.write(&value.to_string())
    }

    fn visit_u64<E>(self, value: u64) -> Result<(), E> {
        self.write(&value.to_string())
    }

    fn visit_f64<E>(self, value: f64) -> Result<(), E> {
        self.write(&format!("{value:e}"))
    }

    fn visit_str<E>(self, value: &str) -> Result<(), E> {
        self.write(&toml_string(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<(), A::Error> {
        self.toml.push('[');
        while array.next_element_seed(Writer { toml: self.toml, position: Position::Element })?.is_some() {
            self.toml.push(',');
        }
        self.write("]")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        // TOML 1.1 allows a comma after the last member.
        let (open, separator, close) =
            if self.position == Position::Root { ("", '\n', "") } else { ("{", ',', "}") };
        self.toml.push_str(open);

        while let Some(name) = members.next_key::<String>()? {
            let key_at = self.toml.len();
            self.toml.push_str(&toml_string(&name));
            self.toml.push('=');

            let value_at = self.toml.len();
            members.next_value_seed(Writer { toml: self.toml, position: Position::Member })?;

            // A null has written nothing, so its key is taken back.
            if self.toml.len() == value_at {
                self.toml.truncate(key_at);
            } else {
                self.toml.push(separator);
            }
        }

        self.write(close)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_document_has_the_values_of_the_object() {
        let read = |json: &str| json_to_toml(json).map(|toml| toml::from_str::<Value>(&toml).unwrap());
        let object = json!({
            "a.b": [1, -2, 2.0, 0.1, 1e300, true, [], {}],
            "nested": { "": { "text": "\"\\\n\u{0}\u{7f}\u{1f600}'" }, "more": [{ "x": 1 }] },
        });
        assert_eq!(read(&object.to_string()).unwrap(), object);
        assert_eq!(read(r#"{"a": null, "b": {"c": null}}"#).unwrap(), json!({ "b": {} }));
        assert!(read(r#"{"a": [null]}"#).is_err() && read("{} 1").is_err());
    }
}
