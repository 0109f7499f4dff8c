//! The parts of a record beside its value: `@key`, `@headers`, `@time`, `@topic` and `@id`.

use std::fmt::Display;

use serde_json::Value;

use super::{Field, Fields, Input, Part, json};
use embergrid_base::{
    row::Scalar,
    types::{Result, Timestamp},
};

/// The parts of a record beside its value.
#[derive(Clone, Copy)]
pub(crate) struct Metadata<'a> {
    /// The bytes of a Kafka record's key.
    pub(crate) key: Option<&'a [u8]>,
    /// `@key`, by the path of an input and not by its index. The empty path is the whole key. Without it, `key` is text or JSON.
    pub(crate) decoded_key: Option<&'a dyn Fields>,
    /// `@headers`, likewise by path.
    pub(crate) headers: Option<&'a dyn Fields>,
    /// `@time`: the time of a Kafka record, of a commit, of the arrival of a message.
    pub(crate) time: Option<Timestamp>,
    /// `@topic`: the topic, the table, or the path of the file.
    pub(crate) topic: &'a str,
    /// `@id`: names the split and the offset, and no other record. None if the record has no lasting position.
    pub(crate) id: Option<&'a dyn Display>,
}

impl<'a> Metadata<'a> {
    /// The metadata of a record that has only a topic.
    pub(crate) const fn of(topic: &'a str) -> Self {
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
            Part::Headers => self.headers.map_or(Ok(None), |headers| headers.get(input))?,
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

    /// Whether the key has fields, and is not a single value.
    pub(super) fn has_key_fields(&self) -> bool {
        let is_record = |key: &dyn Fields| {
            matches!(key.get(&Input::new(0, Vec::new())), Ok(Some(Field::Json(Value::Object(_)))))
        };
        self.key.and_then(json::object).is_some() || self.decoded_key.is_some_and(is_record)
    }

    /// The value at a path within the key. The whole of a JSON object is its text.
    pub(super) fn in_key(&self, input: &Input) -> Result<Option<Field<'a>>> {
        let object = self.key.and_then(json::object);
        match (self.decoded_key.map(|key| key.get(input)).transpose()?, object.or(self.key)) {
            (Some(Some(Field::Json(Value::Object(_)))), Some(text))
                if object.is_some() && input.path.is_empty() =>
            {
                Ok(Some(Field::Scalar(Scalar::Bytes(text))))
            }
            (Some(field), _) => Ok(field),
            (None, raw) => raw.map_or(Ok(None), |raw| Field::Scalar(Scalar::Bytes(raw)).follow(&input.path)),
        }
    }
}
