//! Reads the fields of Protocol Buffers messages, for a source with `encoding = "protobuf"`.
//!
//! The message type is known only at run time. The source names a descriptor set (the compiled `.proto`
//! files) and one `message` in it. Each path that the source reads (an *input* of its mapping) is resolved
//! against that type once, and then followed in each decoded message.

mod path;
mod value;

use std::fmt::Display;

use embergrid_base::row::Kind;
use embergrid_types::{Error, Result, nearest, shown_name};
use prost::{Message as _, encoding::decode_varint};
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, prost_types::FileDescriptorSet};

use self::path::Path;
use super::{Field, Fields, Input, Mapping};

/// The largest descriptor set.
pub(super) const MAX_DESCRIPTOR_BYTES: u64 = 4 << 20;
/// The largest message. Decoded, it may take dozens of times its size.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// Finds the inputs of a mapping in messages of one type.
pub(super) struct ProtobufReader {
    descriptor: MessageDescriptor,
    /// The resolved path of each input, by the input's index. `None` if the type has no such field.
    paths: Vec<Option<Path>>,
    /// The value that is reported for an optional field (one with presence) that is not set. It is null if
    /// the source puts whole rows, and `None` if it updates stored ones, whose column then keeps its value.
    unset: Option<Field<'static>>,
}

/// The fields of one message.
pub(super) struct Message<'a> {
    reader: &'a ProtobufReader,
    message: DynamicMessage,
}

impl ProtobufReader {
    /// Fails if the descriptor set is invalid, lacks the message `name`, or the message lacks a required
    /// field.
    pub(super) fn new(mapping: &Mapping, descriptor_set: &[u8], name: &str) -> Result<Self> {
        let pool = pool(descriptor_set)?;
        let descriptor = pool.get_message_by_name(name).ok_or_else(|| no_message(&pool, name))?;
        let paths = mapping.resolve(&format!("the message `{name}`"), None, |input| {
            let path = Path::resolve(&descriptor, &input.path)?;
            let fills_list = mapping.kinds(input).any(|kind| matches!(kind, Kind::List(_)));
            Some(if fills_list { path.defaulting_to_empty() } else { path })
        })?;
        Ok(ProtobufReader { descriptor, paths, unset: mapping.unset() })
    }

    /// Decodes one record.
    pub(super) fn read(&self, record: &[u8]) -> Result<Message<'_>> {
        if record.len() > MAX_MESSAGE_BYTES {
            return Err(Error::invalid(format!(
                "the message has {} bytes, more than the limit of {MAX_MESSAGE_BYTES}",
                record.len()
            )));
        }

        let payload = self.payload(record)?;
        let message = DynamicMessage::decode(self.descriptor.clone(), payload).map_err(|error| {
            Error::invalid(format!("the record is not a `{}`: {error}", self.descriptor.full_name()))
        })?;
        Ok(Message { reader: self, message })
    }

    /// Strips the prefix of Confluent's schema registry, if the record has it: a zero byte, with which no
    /// message begins, a 4-byte schema id, and the message indexes.
    fn payload<'r>(&self, record: &'r [u8]) -> Result<&'r [u8]> {
        match record {
            [0, _, _, _, _, rest @ ..] => self.skip_indexes(rest),
            _ => Ok(record),
        }
    }

    /// Skips Confluent's message indexes, and fails if they are those of another type than the source's.
    ///
    /// The indexes locate a type in its `.proto` file: `[1, 0]` is the first type that is nested in the
    /// file's second one. They are written as zigzag varints, after their count. A count of 0 is short for
    /// `[0]`.
    pub(super) fn skip_indexes<'r>(&self, bytes: &'r [u8]) -> Result<&'r [u8]> {
        // A descriptor's path alternates between field numbers and indexes.
        let mut expected =
            self.descriptor.path().iter().skip(1).step_by(2).map(|index| u64::from(index.unsigned_abs()));

        // This consumes one varint. Zigzag encoding doubles a number that is not negative.
        let mut rest = bytes;
        let mut next_is = |number: u64| decode_varint(&mut rest).is_ok_and(|zigzag| zigzag == number << 1);

        let is_expected = match bytes.first() {
            Some(0) => next_is(0) && expected.eq([0]),
            _ => next_is(expected.len() as u64) && expected.all(next_is),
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

/// Parses a descriptor set.
fn pool(descriptor_set: &[u8]) -> Result<DescriptorPool> {
    let invalid = |error: &dyn Display| {
        Error::invalid(format!("`descriptor` is not a valid descriptor set: {error}"))
            .hint("write it with `protoc --include_imports -o FILE`")
    };

    // `DescriptorPool` panics at any other syntax, such as that of editions, so check the files first.
    let files = FileDescriptorSet::decode(descriptor_set).map_err(|error| invalid(&error))?.file;
    if let Some(file) =
        files.iter().find(|file| !matches!(file.syntax.as_deref(), None | Some("proto2" | "proto3")))
    {
        let name = shown_name(file.name());
        let syntax = shown_name(file.syntax());
        return Err(Error::invalid(format!("`descriptor`: the file `{name}` has the syntax `{syntax}`"))
            .hint("describe the message in `proto2` or `proto3`"));
    }

    DescriptorPool::decode(descriptor_set).map_err(|error| invalid(&error))
}

/// The error for a message that the descriptor set lacks. It suggests one that has this name within a
/// package, or else a similar name.
fn no_message(pool: &DescriptorPool, name: &str) -> Error {
    let messages: Vec<_> = pool.all_messages().collect();
    let namesake = messages.iter().find(|message| message.name() == name).map(MessageDescriptor::full_name);
    let suggestion = namesake.or_else(|| nearest(name, messages.iter().map(MessageDescriptor::full_name)));

    let hint = match suggestion {
        Some(near) => format!("did you mean `{near}`?"),
        None => "write its full name, with the package".to_owned(),
    };
    Error::invalid(format!("`descriptor` has no message `{}`", shown_name(name))).hint(hint)
}

impl Message<'_> {
    pub(super) fn to_json(&self) -> serde_json::Value {
        value::message(&self.message).into_json()
    }
}

impl Fields for Message<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        let Some(path) = &self.reader.paths[input.index] else { return Ok(None) };

        // `unset` is `None` in an update, which leaves the column of an unset field alone, whatever its
        // default is.
        let takes_defaults = self.reader.unset.is_some();
        let field = path.read(&self.message, takes_defaults)?;
        Ok(field.or_else(|| self.reader.unset.clone()))
    }
}
