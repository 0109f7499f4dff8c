//! Transcodes a definition from JSON to TOML, token by token. Tables are written inline, so no name is repeated.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::json::for_each_member;

/// The TOML document for a JSON object, with `defaults` for the members that it lacks.
pub(super) fn to_toml(json: &[u8], mut defaults: Vec<(&str, Value)>) -> serde_json::Result<String> {
    let (mut toml, mut written) = (String::new(), Ok(()));
    for_each_member(json, |name, value| {
        defaults.retain(|(default, _)| *default != name);
        if written.is_ok() {
            written = Inline(&mut toml).member(name, value);
        }
    })?;
    written?;
    defaults.into_iter().try_for_each(|(name, value)| Inline(&mut toml).member(name, value))?;
    Ok(toml)
}

/// Appends one value.
struct Inline<'a>(&'a mut String);

impl Inline<'_> {
    /// Appends a line of the document.
    fn member<'de, D: Deserializer<'de>>(mut self, name: &str, value: D) -> Result<(), D::Error> {
        self.key(name);
        Inline(self.0).deserialize(value)?;
        self.write("\n")
    }

    fn key(&mut self, name: &str) {
        self.string(name);
        self.0.push('=');
    }

    /// TOML has the escapes of JSON, and forbids one more character.
    fn string(&mut self, text: &str) {
        self.0.push_str(&Value::from(text).to_string().replace('\x7f', "\\u007f"));
    }

    fn write<E>(self, text: &str) -> Result<(), E> {
        self.0.push_str(text);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Inline<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Inline<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any valid TOML value")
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

    fn visit_str<E>(mut self, value: &str) -> Result<(), E> {
        self.string(value);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<(), A::Error> {
        self.0.push('[');
        while array.next_element_seed(Inline(self.0))?.is_some() {
            self.0.push(',');
        }
        self.write("]")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<(), A::Error> {
        self.0.push('{');
        while let Some(name) = members.next_key::<String>()? {
            self.key(&name);
            members.next_value_seed(Inline(self.0))?;
            // TOML 1.1 allows a comma after the last member.
            self.0.push(',');
        }
        self.write("}")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_document_has_the_values_of_the_object_and_the_defaults() {
        let mut object = json!({
            "map": "given",
            "a.b": [1, -2, 2.0, 0.1, 1e300, true, [], {}],
            "nested": { "": { "text": "\"\\\n\u{0}\u{7f}\u{1f600}'" }, "more": [{ "x": 1 }] },
        });
        let defaults = vec![("format", 1.into()), ("map", "default".into())];
        let toml = to_toml(object.to_string().as_bytes(), defaults).unwrap();
        object["format"] = 1.into();
        assert_eq!(toml::from_str::<Value>(&toml).unwrap(), object);
        assert!(to_toml(br#"{"a": null, "b": 1}"#, Vec::new()).is_err());
    }
}
