//! A walk over the protobuf wire format of an ONNX file that counts what decoding would allocate, before
//! anything is decoded.
//!
//! A message of two bytes in the file becomes a struct of hundreds in memory, so a length limit alone would
//! let a small file take all memory.
//!
//! The walk knows just enough of the schema, in [`field`], to descend into nested messages. It counts nodes,
//! messages, strings and integers, and fails as soon as a count exceeds its limit.

use prost::Message;

use super::{
    super::{Error, Limits, budget},
    proto::AttributeProto,
    unreadable,
};

/// The message types whose fields are counted. Other messages are skipped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Model,
    Function,
    Graph,
    Node,
    Attribute,
    Tensor,
    SparseTensor,
    ValueInfo,
    Type,
    Sequence,
    Map,
    TensorType,
    Shape,
    /// `SequenceProto`, which occurs only in golden samples (stored test inputs and outputs).
    Elements,
    /// `MapProto`, which also occurs only there.
    Entries,
    /// A message that is counted, but has no fields to count.
    Leaf,
}

/// The role of a field in the walk.
enum Field {
    Message(Kind),
    Text,
    /// Packed varints, each of which may be a single byte.
    Numbers,
    Other,
}

/// The role of field `number` in a message of this kind. The numbers are the tags of `onnx.proto`.
fn field(kind: Kind, number: u64) -> Field {
    use Field::{Message, Numbers, Other, Text};
    match (kind, number) {
        (Kind::Model, 7) | (Kind::Attribute, 6 | 11) => Message(Kind::Graph),
        (Kind::Model, 25) => Message(Kind::Function),
        (Kind::Model, 8) | (Kind::Function, 9) => Message(Kind::Leaf),
        (Kind::Graph, 1) | (Kind::Function, 7) => Message(Kind::Node),
        (Kind::Graph, 5) => Message(Kind::Tensor),
        (Kind::Graph, 15) => Message(Kind::SparseTensor),
        (Kind::Graph, 11 | 12) => Message(Kind::ValueInfo),
        (Kind::Node, 5) | (Kind::Function, 11) => Message(Kind::Attribute),
        (Kind::Node, 1 | 2) | (Kind::Function, 4..=6) => Text,
        (Kind::Attribute, 5) | (Kind::SparseTensor, 1) => Message(Kind::Tensor),
        (Kind::Attribute, 9) | (Kind::Tensor, 6) => Text,
        (Kind::Attribute, 8) | (Kind::Tensor, 1 | 5 | 7 | 11) => Numbers,
        (Kind::Tensor, 13) => Message(Kind::Leaf),
        (Kind::ValueInfo, 2) => Message(Kind::Type),
        (Kind::Type, 1) => Message(Kind::TensorType),
        (Kind::Type, 4) => Message(Kind::Sequence),
        (Kind::Type, 5) => Message(Kind::Map),
        (Kind::Sequence, 1) | (Kind::Map, 2) => Message(Kind::Type),
        (Kind::TensorType, 2) => Message(Kind::Shape),
        (Kind::Shape, 1) => Message(Kind::Leaf),
        (Kind::Elements, 3) => Message(Kind::Tensor),
        (Kind::Elements, 6) => Message(Kind::Entries),
        (Kind::Entries, 4) => Text,
        (Kind::Entries, 5) => Message(Kind::Elements),
        _ => Other,
    }
}

/// The maximum nesting of types and values, such as a sequence of maps of tensors.
const TYPES: usize = 8;
/// The allowance of messages per node: attributes, weights, inputs and outputs.
const MESSAGES_PER_NODE: usize = 16;

/// The cost of decoding a part of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    bytes: usize,
    nodes: usize,
    messages: usize,
    texts: usize,
}

impl Tally {
    /// The cost of one attribute.
    pub(super) fn attribute(proto: &AttributeProto) -> Tally {
        Tally { bytes: proto.encoded_len(), texts: proto.strings.len(), ..Tally::default() }
    }

    /// Adds the cost of another part. Fails if the total exceeds a limit.
    pub(super) fn add(&mut self, other: Tally, limits: &Limits) -> Result<(), Error> {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.nodes = self.nodes.saturating_add(other.nodes);
        self.messages = self.messages.saturating_add(other.messages);
        self.texts = self.texts.saturating_add(other.texts);
        Error::limit("the file's length in bytes", self.bytes, limits.bytes)?;
        self.check(limits)
    }

    fn check(&self, limits: &Limits) -> Result<(), Error> {
        Error::limit("the number of operators", self.nodes, limits.nodes)?;
        let most = limits.nodes.saturating_mul(MESSAGES_PER_NODE);
        Error::limit("the number of attributes, tensors and ports", self.messages, most)?;
        Error::limit("the number of strings", self.texts, limits.texts)
    }
}

/// The cost of decoding the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Census {
    pub(super) whole: Tally,
    /// Each model-local function's share, in the order of the file. It is charged again whenever a call is
    /// inlined.
    pub(super) functions: Vec<Tally>,
}

/// Checks that decoding these bytes as a model takes a bounded amount of memory.
pub(super) fn scan(bytes: &[u8], limits: &Limits) -> Result<Census, Error> {
    let mut census = walk(bytes, Kind::Model, limits)?;
    census.whole.bytes = bytes.len();
    Ok(census)
}

/// Like [`scan`], for a standalone `TensorProto`.
pub(crate) fn scan_tensor(bytes: &[u8], limits: &Limits) -> Result<(), Error> {
    // The strings of a golden sample may be files, such as photos, so only its size limits their length.
    let limits = Limits { text: limits.bytes, ..*limits };
    walk(bytes, Kind::Tensor, &limits).map(drop)
}

/// Like [`scan`], for a standalone `SequenceProto`.
pub(crate) fn scan_sequence(bytes: &[u8], limits: &Limits) -> Result<(), Error> {
    walk(bytes, Kind::Elements, limits).map(drop)
}

fn walk(bytes: &[u8], kind: Kind, limits: &Limits) -> Result<Census, Error> {
    Error::limit("the file's length in bytes", bytes.len(), limits.bytes)?;
    let mut walk = Walk { limits, census: Census::default() };
    walk.message(bytes, kind, Depth::default())?;
    Ok(walk.census)
}

/// The nesting depth of each recursive message type.
#[derive(Clone, Copy, Default)]
struct Depth {
    graphs: usize,
    types: usize,
}

struct Walk<'l> {
    limits: &'l Limits,
    census: Census,
}

impl Walk<'_> {
    /// Walks the fields of one message.
    fn message(&mut self, mut bytes: &[u8], kind: Kind, mut depth: Depth) -> Result<(), Error> {
        depth.graphs += usize::from(kind == Kind::Graph);
        depth.types += usize::from(matches!(kind, Kind::Type | Kind::Elements));
        // The main graph does not count towards the nesting limit.
        Error::limit("the nesting depth of graphs", depth.graphs, self.limits.nesting.saturating_add(1))?;
        if depth.types > TYPES {
            return Err(unreadable("types are nested too deeply"));
        }

        while !bytes.is_empty() {
            // A tag has the field number above three bits of wire type: 0 is a varint, 1 has 64 bits, 2 is
            // length-delimited, and 5 has 32 bits.
            let tag = varint(&mut bytes)?;
            match tag & 7 {
                0 => {
                    varint(&mut bytes)?;
                    numbers(1)?;
                }
                1 => skip(&mut bytes, 8)?,
                2 => {
                    let length = varint(&mut bytes)?;
                    let body = bytes;
                    skip(&mut bytes, length)?;
                    self.enter(&body[..length as usize], field(kind, tag >> 3), depth)?;
                }
                5 => skip(&mut bytes, 4)?,
                wire => return Err(unreadable(format!("wire type {wire} does not occur in ONNX"))),
            }
        }
        Ok(())
    }

    /// Counts a length-delimited field, and descends into it if it is a message.
    fn enter(&mut self, body: &[u8], field: Field, depth: Depth) -> Result<(), Error> {
        let tally = &mut self.census.whole;
        match field {
            Field::Message(kind) => {
                tally.messages += 1;
                tally.nodes += usize::from(kind == Kind::Node);
                tally.check(self.limits)?;

                let before = *tally;
                self.message(body, kind, depth)?;
                if kind == Kind::Function {
                    self.function(body.len(), before);
                }
                Ok(())
            }
            Field::Text => {
                tally.texts += 1;
                Error::limit("the length of a string in bytes", body.len(), self.limits.text)?;
                tally.check(self.limits)
            }
            // Each varint ends with its only byte whose top bit is clear.
            Field::Numbers => numbers(body.iter().filter(|byte| **byte < 0x80).count()),
            Field::Other => Ok(()),
        }
    }

    /// Records the cost of a function of size `bytes`, as the growth of the tally since `before`. The
    /// function itself counts as one node and one message.
    fn function(&mut self, bytes: usize, before: Tally) {
        let now = self.census.whole;
        self.census.functions.push(Tally {
            bytes,
            nodes: now.nodes - before.nodes + 1,
            messages: now.messages - before.messages + 1,
            texts: now.texts - before.texts,
        });
    }
}

/// Reserves memory for `count` decoded integers.
fn numbers(count: usize) -> Result<(), Error> {
    budget::hold(count * size_of::<i64>()).map_err(unreadable)
}

fn varint(bytes: &mut &[u8]) -> Result<u64, Error> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        let Some((&byte, rest)) = bytes.split_first() else { return Err(truncated()) };
        *bytes = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(unreadable("a varint is longer than ten bytes"))
}

fn skip(bytes: &mut &[u8], length: u64) -> Result<(), Error> {
    let rest = usize::try_from(length).ok().and_then(|length| bytes.get(length..));
    *bytes = rest.ok_or_else(truncated)?;
    Ok(())
}

fn truncated() -> Error {
    unreadable("the file ends in the middle of a field: it is truncated or not an ONNX file")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_that_ends_beyond_the_file_is_truncated() {
        let limits = Limits::default();
        assert_eq!(scan(&[0x3a, 5, 1, 2], &limits), Err(truncated()));
        assert_eq!(scan(&[0x3a], &limits), Err(truncated()));
        assert_eq!(scan(&[], &limits), Ok(Census::default()));
    }

    #[test]
    fn two_bytes_a_node_do_not_pass_the_limit() {
        let nodes: Vec<u8> = [0x0a, 0].repeat(10);
        let mut file = vec![0x3a, nodes.len() as u8];
        file.extend(nodes);
        let limits = Limits { nodes: 9, ..Limits::default() };
        let error = scan(&file, &limits).unwrap_err();
        assert_eq!(error.to_string(), "the number of operators is 10, over the limit of 9");
        assert!(scan(&file, &Limits { nodes: 10, ..limits }).is_ok());
    }

    #[test]
    fn numbers_of_one_byte_count_as_they_are_decoded() {
        let _budget = budget::Budget::new(&Limits { memory: 900, ..Limits::default() });
        // An initializer of integers.
        let file = |count: u8| {
            [&[0x3a, count + 4, 0x2a, count + 2, 0x3a, count], &vec![0; count.into()][..]].concat()
        };
        assert!(scan(&file(100), &Limits::default()).is_ok());
        budget::settle(0);
        let error = scan(&file(120), &Limits::default()).unwrap_err();
        assert!(error.to_string().contains("the memory in bytes"), "{error}");
    }
}
