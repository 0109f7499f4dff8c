//! The fields and properties of a record, and their conversion to keys and column values.

use std::{borrow::Cow, fmt::Display};

use serde_json::Value;

use embergrid_base::{
    row::{Builder, Kind, Scalar, set_json, text::set_text},
    types::{Error, Key, KeyKind, KeyRef, Result, Timestamp},
};

/// The properties of a record beside its value.
#[derive(Clone, Copy)]
pub(crate) struct Metadata<'a> {
    /// `@key`: the key of a Kafka record.
    pub(crate) key: Option<&'a [u8]>,
    /// `@time`: the time of a Kafka record, of a commit, of the arrival of a message.
    pub(crate) time: Option<Timestamp>,
    /// `@topic`: the topic, the table, or the path of the file.
    pub(crate) topic: &'a str,
    /// `@id`: names the split and the offset, and no other record. None if the record has no lasting position.
    pub(crate) id: Option<&'a dyn Display>,
}

/// The value of one field.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Field<'a> {
    /// A typed value, which converts like a value of the SDK.
    Scalar(Scalar<'a>),
    /// Text that is parsed by the type of its column, like a quoted cell of a CSV file. Empty text is a value of `str` and
    /// `bytes`, and null in other types.
    Text(Cow<'a, str>),
    /// A value that converts like a member of a JSON object: a decimal, an array, a nested document.
    Json(Value),
}

/// A record with named fields.
pub(crate) trait Fields {
    /// The field of an input; none if the record does not have it, which is not the same as null.
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>>;

    /// The cells `NAME_0`, `NAME_1` and so on, if the record spreads a vector over them in place of the field `NAME`.
    fn elements(&self, _: &Input) -> Option<Vec<&str>> {
        None
    }
}

/// A field that a [`Mapping`](super::Mapping) reads.
#[derive(Debug)]
pub(crate) struct Input {
    /// Its index in [`Mapping::inputs`](super::Mapping::inputs), by which a reader can find a column that it has looked up before.
    pub(crate) index: usize,
    /// Its name as it is written, such as `total.value`. A field of exactly that name comes before a nested one.
    pub(crate) name: String,
    /// Whether no record can be decoded without it: it is the key, a column that cannot be null, or an input of a model.
    pub(crate) is_required: bool,
}

/// A record whose value is absent or opaque.
pub(super) struct NoFields;

impl Fields for NoFields {
    fn get(&self, _: &Input) -> Result<Option<Field<'_>>> {
        Ok(None)
    }
}

impl Field<'_> {
    /// An unsigned integer. One beyond `i64` still fits a key of type `str`, or a float that holds it exactly.
    pub(crate) fn unsigned(number: u64) -> Self {
        i64::try_from(number)
            .map_or_else(|_| Field::Json(number.into()), |number| Field::Scalar(Scalar::I64(number)))
    }

    /// Sets the column `at` to this value.
    pub(super) fn set(&self, builder: &mut Builder<'_>, at: usize) -> Result<()> {
        let column = &builder.schema().columns()[at];
        match self {
            Field::Scalar(value) => builder.set(at, *value),
            Field::Json(value) => set_json(builder, at, value),
            Field::Text(text) => match column.kind {
                Kind::Str => builder.set(at, Scalar::Str(text)),
                Kind::Bytes if text.is_empty() => builder.set(at, Scalar::Bytes(&[])),
                _ => set_text(builder, at, text.trim()),
            },
        }
    }

    /// Converts it to a key of a map's key type. An empty key is refused: all records without one would share a row.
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
            Field::Scalar(other) => not_a_key(&other),
            Field::Text(text) => parse(&text),
            Field::Json(Value::String(text)) => parse(&text),
            // A float may have been rounded.
            Field::Json(Value::Number(number)) if !number.is_f64() => parse(&number.to_string()),
            Field::Json(other) => not_a_key(&other),
        }
    }
}

/// One of the properties in [`Metadata`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Property {
    Key,
    Time,
    Topic,
    Id,
}

impl Property {
    /// The property of this name. Any other name is that of a field, such as Logstash's `@timestamp`.
    pub(super) fn named(name: &str) -> Option<Self> {
        let all = [Property::Key, Property::Time, Property::Topic, Property::Id];
        all.into_iter().find(|property| property.name() == name)
    }

    /// Its name in `columns`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Property::Key => "@key",
            Property::Time => "@time",
            Property::Topic => "@topic",
            Property::Id => "@id",
        }
    }

    pub(super) fn get<'a>(self, metadata: &Metadata<'a>) -> Option<Field<'a>> {
        match self {
            Property::Key => metadata.key.map(|key| Field::Scalar(Scalar::Bytes(key))),
            Property::Time => metadata.time.map(|time| Field::Scalar(Scalar::Timestamp(time))),
            Property::Topic => Some(Field::Scalar(Scalar::Str(metadata.topic))),
            Property::Id => metadata.id.map(|id| Field::Text(id.to_string().into())),
        }
    }

    /// Its value for a column of type `kind`. `@key` is text, unless the column takes bytes.
    pub(super) fn get_as<'a>(self, kind: Kind, metadata: &Metadata<'a>) -> Result<Option<Field<'a>>> {
        match self.get(metadata) {
            Some(Field::Scalar(Scalar::Bytes(key))) if kind != Kind::Bytes => match str::from_utf8(key) {
                Ok(text) => Ok(Some(Field::Text(text.into()))),
                Err(_) => Err(Error::invalid(format!("`@key` is not UTF-8, and its column is {kind}"))),
            },
            field => Ok(field),
        }
    }
}
