//! The parts of a source's record beside its value. The source's expressions read them as `@key`, `@headers`,
//! `@time`, `@topic` and `@id`.
//!
//! A connector fills in the parts that its system has. Fields within the key and the headers are found by the
//! path of an [`Input`], and not by its index. The empty path stands for the whole key.

use std::fmt::Display;

use embergrid_base::row::Scalar;
use embergrid_types::{Result, Timestamp};
use serde_json::Value;

use super::{Field, Fields, Input, Part, json_object};

/// The parts of a record beside its value.
#[derive(Clone, Copy)]
pub struct Metadata<'a> {
    /// The bytes of a Kafka record's key.
    pub key: Option<&'a [u8]>,
    /// The decoded `@key`, if the connector has decoded it. Otherwise `key` is read as text or JSON.
    pub decoded_key: Option<&'a dyn Fields>,
    /// `@headers`: the headers of a Kafka record, or the user properties of an MQTT message.
    pub headers: Option<&'a dyn Fields>,
    /// `@time`: the time of a Kafka record, of a commit, or of the arrival of a message.
    pub time: Option<Timestamp>,
    /// `@topic`: the topic, the table, or the path of the file.
    pub topic: &'a str,
    /// `@id`: a unique name for the record, made of its split (topic partition, file or table) and its offset
    /// there. `None` if the record has no lasting position.
    pub id: Option<&'a dyn Display>,
}

impl<'a> Metadata<'a> {
    /// The metadata of a record that has only a topic.
    pub const fn of(topic: &'a str) -> Self {
        Metadata { key: None, decoded_key: None, headers: None, time: None, topic, id: None }
    }

    /// The value at a path within a part. Bytes are text if they are UTF-8, unless the reader `wants_bytes`.
    pub(super) fn get(&self, part: Part, input: &Input, wants_bytes: bool) -> Result<Option<Field<'a>>> {
        let field = match part {
            Part::Value => None,
            Part::Key if wants_bytes && input.path.is_empty() => {
                self.key.map(|key| Field::Scalar(Scalar::Bytes(key)))
            }
            Part::Key => self.in_key(input)?,
            Part::Headers => match self.headers {
                Some(headers) => headers.get(input)?,
                None => None,
            },
            Part::Time => self.time.map(|time| Field::Scalar(Scalar::Timestamp(time))),
            Part::Topic => Some(Field::Scalar(Scalar::Str(self.topic))),
            Part::Id => self.id.map(|id| Field::Text(id.to_string().into())),
        };

        Ok(match field {
            Some(Field::Scalar(Scalar::Bytes(bytes)))
                if !wants_bytes && let Ok(text) = str::from_utf8(bytes) =>
            {
                Some(Field::Text(text.into()))
            }
            field => field,
        })
    }

    /// Whether the key has named fields, like `{"id": 7}`, and is not a single value.
    pub fn has_key_fields(&self) -> bool {
        match self.decoded_key {
            Some(key) => {
                let whole_key = Input::new(0, Vec::new());
                matches!(key.get(&whole_key), Ok(Some(Field::Json(Value::Object(_)))))
            }
            None => self.key.and_then(json_object).is_some(),
        }
    }

    /// The value at a path within the key.
    pub fn in_key(&self, input: &Input) -> Result<Option<Field<'a>>> {
        let Some(key) = self.decoded_key else {
            let Some(bytes) = self.key else { return Ok(None) };
            let without_prefix = json_object(bytes).unwrap_or(bytes);
            return Field::Scalar(Scalar::Bytes(without_prefix)).follow(&input.path);
        };

        match key.get(input)? {
            // The whole of a key with one field, such as `{"id": 7}`, reads as that field. A key with several
            // fields reads as its JSON text.
            Some(Field::Json(Value::Object(fields))) if input.path.is_empty() => match fields.keys().next() {
                Some(only) if fields.len() == 1 => key.get(&Input::named(only)),
                _ => Ok(Some(Field::Text(Value::Object(fields).to_string().into()))),
            },
            field => Ok(field),
        }
    }

    /// The bytes of a header; none if it is absent or null.
    pub fn header(&self, name: &Input) -> Option<&'a [u8]> {
        match self.headers?.get(name) {
            Ok(Some(Field::Scalar(Scalar::Bytes(bytes)))) => Some(bytes),
            _ => None,
        }
    }
}
