//! Protocol Buffers, decoded by a descriptor set.

use std::{borrow::Cow, fmt::Display};

use prost::{Message as _, encoding::decode_varint};
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, ReflectMessage, Value,
    prost_types::FileDescriptorSet,
};
use serde_json::{Map, Value as Json};

use super::{Field, Fields, Input, Mapping};
use embergrid_base::{
    row::{Scalar, scalar_to_json},
    types::{Error, Result, Timestamp, nearest, shown_name},
};

/// The largest descriptor set.
pub(super) const MAX_DESCRIPTOR_BYTES: u64 = 4 << 20;
/// The largest message. Decoded, it may take dozens of times its size.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// Finds the inputs of a mapping in messages of one type.
pub(super) struct ProtobufReader {
    descriptor: MessageDescriptor,
    /// The fields that lead to each input, by the input's index.
    paths: Vec<Option<Vec<FieldDescriptor>>>,
    /// The value of a field that has presence and is not set.
    unset: Option<Field<'static>>,
}

/// The fields of one message.
pub(super) struct Message<'a> {
    reader: &'a ProtobufReader,
    message: DynamicMessage,
}

impl ProtobufReader {
    /// Fails if the descriptor set is invalid, lacks the message `name`, or the message lacks a required field.
    pub(super) fn new(mapping: &Mapping, descriptor_set: &[u8], name: &str) -> Result<Self> {
        let pool = pool(descriptor_set)?;
        let descriptor = pool.get_message_by_name(name).ok_or_else(|| no_message(&pool, name))?;
        let paths =
            mapping.resolve(&format!("the message `{name}`"), |input| path(&descriptor, &input.name))?;
        Ok(ProtobufReader { descriptor, paths, unset: mapping.unset() })
    }

    pub(super) fn read(&self, record: &[u8]) -> Result<Message<'_>> {
        if record.len() > MAX_MESSAGE_BYTES {
            return Err(Error::invalid(format!(
                "the message has {} bytes, more than the limit of {MAX_MESSAGE_BYTES}",
                record.len()
            )));
        }
        let message =
            DynamicMessage::decode(self.descriptor.clone(), self.payload(record)?).map_err(|error| {
                Error::invalid(format!("the record is not a `{}`: {error}", self.descriptor.full_name()))
            })?;
        Ok(Message { reader: self, message })
    }

    /// Strips Confluent's prefix: a zero, which no message begins with, the schema id, and the message indexes.
    fn payload<'r>(&self, record: &'r [u8]) -> Result<&'r [u8]> {
        match record {
            [0, _, _, _, _, rest @ ..] => self.skip_indexes(rest),
            _ => Ok(record),
        }
    }

    /// Skips the indexes that locate a message's type in its file, and fails if they are those of another type. Their count and
    /// the indexes are zigzag varints, and a count of 0 stands for `[0]`.
    pub(super) fn skip_indexes<'r>(&self, bytes: &'r [u8]) -> Result<&'r [u8]> {
        let mut rest = bytes;
        let mut next_is = |number: u64| decode_varint(&mut rest).is_ok_and(|zigzag| zigzag == number << 1);
        // A descriptor's path alternates between field numbers and indexes.
        let mut indexes =
            self.descriptor.path().iter().skip(1).step_by(2).map(|index| u64::from(index.unsigned_abs()));
        let is_expected = match bytes.first() {
            Some(0) => next_is(0) && indexes.eq([0]),
            _ => next_is(indexes.len() as u64) && indexes.all(next_is),
        };
        if !is_expected {
            return Err(Error::invalid(format!(
                "the record's message indexes name another message than `{}`",
                self.descriptor.full_name()
            ))
            .hint("build `descriptor` from the same .proto file as the producer's schema"));
        }
        Ok(rest)
    }
}

fn pool(descriptor_set: &[u8]) -> Result<DescriptorPool> {
    let invalid = |error: &dyn Display| {
        Error::invalid(format!("`descriptor` is not a valid descriptor set: {error}"))
            .hint("write it with `protoc --include_imports -o FILE`")
    };
    let files = FileDescriptorSet::decode(descriptor_set).map_err(|error| invalid(&error))?.file;
    // The library panics at any other syntax, such as that of editions.
    if let Some(file) =
        files.iter().find(|file| !matches!(file.syntax.as_deref(), None | Some("proto2" | "proto3")))
    {
        let (name, syntax) = (shown_name(file.name()), shown_name(file.syntax()));
        return Err(Error::invalid(format!("`descriptor`: the file `{name}` has the syntax `{syntax}`"))
            .hint("describe the message in `proto2` or `proto3`"));
    }
    DescriptorPool::decode(descriptor_set).map_err(|error| invalid(&error))
}

fn no_message(pool: &DescriptorPool, name: &str) -> Error {
    let messages: Vec<_> = pool.all_messages().collect();
    let namesake = messages.iter().find(|message| message.name() == name).map(MessageDescriptor::full_name);
    let hint = match namesake.or_else(|| nearest(name, messages.iter().map(MessageDescriptor::full_name))) {
        Some(near) => format!("did you mean `{near}`?"),
        None => "write its full name, with the package".to_owned(),
    };
    Error::invalid(format!("`descriptor` has no message `{}`", shown_name(name))).hint(hint)
}

/// Resolves a name such as `total.value`. All but its last field must be singular messages.
fn path(root: &MessageDescriptor, name: &str) -> Option<Vec<FieldDescriptor>> {
    let mut parent = Some(root.clone());
    let step = |name: &str| {
        let message = parent.take()?;
        let field = message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name))?;
        parent = field.kind().as_message().filter(|_| !field.is_list() && !field.is_map()).cloned();
        Some(field)
    };
    name.split('.').map(step).collect()
}

impl Fields for Message<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        let Some((last, parents)) = self.reader.paths[input.index].as_deref().and_then(<[_]>::split_last)
        else {
            return Ok(None);
        };
        let mut message = &self.message;
        for parent in parents {
            match message.has_field(parent).then(|| message.get_field(parent)) {
                Some(Cow::Borrowed(Value::Message(child))) => message = child,
                _ => return Ok(self.reader.unset.clone()),
            }
        }
        if (last.supports_presence() || last.is_list()) && !message.has_field(last) {
            return Ok(self.reader.unset.clone());
        }
        Ok(Some(field(message, last)))
    }
}

/// The value of a field, or its default.
fn field<'a>(message: &'a DynamicMessage, descriptor: &FieldDescriptor) -> Field<'a> {
    match message.get_field(descriptor) {
        Cow::Borrowed(Value::String(text)) => Field::Scalar(Scalar::Str(text)),
        Cow::Borrowed(Value::Bytes(bytes)) => Field::Scalar(Scalar::Bytes(bytes)),
        Cow::Borrowed(Value::Message(message)) => well_known(message),
        value => match (&*value, descriptor.kind()) {
            // Only the default of a field without presence is not borrowed.
            (Value::String(_), _) => Field::Scalar(Scalar::Str("")),
            (Value::Bytes(_), _) => Field::Scalar(Scalar::Bytes(&[])),
            (Value::EnumNumber(number), Kind::Enum(names)) => {
                let name = names
                    .get_value(*number)
                    .map_or_else(|| number.to_string(), |value| value.name().to_owned());
                Field::Json(name.into())
            }
            (Value::List(elements), _) => Field::Json(elements.iter().map(element).collect()),
            (other, _) => number(other),
        },
    }
}

/// A bool or a number. Anything else is an object, which no column takes.
fn number(value: &Value) -> Field<'static> {
    Field::Scalar(match *value {
        Value::Bool(value) => Scalar::Bool(value),
        Value::I32(value) => Scalar::I32(value),
        Value::I64(value) => Scalar::I64(value),
        Value::U32(value) => Scalar::I64(value.into()),
        Value::U64(value) => return Field::unsigned(value),
        Value::F32(value) => Scalar::F32(value),
        Value::F64(value) => Scalar::F64(value),
        _ => return Field::Json(Map::new().into()),
    })
}

/// An element of a vector.
fn element(value: &Value) -> Json {
    match number(value) {
        Field::Scalar(Scalar::F32(number)) if number.is_finite() => f64::from(number).into(),
        Field::Scalar(scalar) => scalar_to_json(scalar),
        Field::Json(value) => value,
        Field::Text(text) => text.into(),
    }
}

/// A `Timestamp` as a time, and a wrapper such as `DoubleValue` as its value. Any other message is an object.
fn well_known(message: &DynamicMessage) -> Field<'_> {
    let descriptor = message.descriptor();
    match (descriptor.full_name().strip_prefix("google.protobuf."), descriptor.get_field_by_name("value")) {
        (Some("Timestamp"), _) => {
            let seconds = message.get_field_by_number(1).and_then(|value| value.as_i64()).unwrap_or(0);
            let nanos = message.get_field_by_number(2).and_then(|value| value.as_i32()).unwrap_or(0);
            let millis = seconds.saturating_mul(1_000).saturating_add(nanos.div_euclid(1_000_000).into());
            Field::Scalar(Scalar::Timestamp(Timestamp(millis)))
        }
        (Some(name), Some(value)) if name.ends_with("Value") => field(message, &value),
        _ => Field::Json(Map::new().into()),
    }
}
