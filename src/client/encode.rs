//! PURE: operations on rows, encoded once and sent any number of times.
//!
//! An operation may be retried, on another stream and under another tag (the id that its reply echoes). So
//! the fields that never change are encoded as protobuf when the caller submits it, and the few others are
//! put in front of those bytes for each attempt. Protobuf allows that, since a message is just a sequence of
//! fields. The field numbers here are those of `Op` and `StatementOp` in `proto/`.

use bytes::{BufMut, Bytes, BytesMut};
use embergrid_base::session::Operation;
use embergrid_types::Key;
use prost::{
    Message,
    encoding::{self, WireType},
};

use super::wire::v1;
use crate::wire::{Packed, v1::op::Verb};

/// The maximum size of an operation's per-attempt fields (tag, number and cluster) and of its length prefix
/// in a frame.
const MAX_HEAD_BYTES: usize = 33;
/// The maximum size of the fields `idempotency_key` and `occurrence`, without the bytes of the key.
const MAX_KEYED_BYTES: usize = 13;
/// The maximum size of the field `traceparent`, without its text.
const MAX_TRACED_BYTES: usize = 3;
/// The operations of one call share blocks of memory of this size, except for the first block and for longer
/// operations.
const BLOCK_BYTES: usize = 4096;

/// An encoded operation: the message `Op` without `tag`, `number` and `cluster`. For a statement: the key
/// that routes it, which is not sent, and then the message `StatementOp` without `tag`.
#[derive(Clone, Debug)]
pub(super) struct EncodedOp {
    bytes: Bytes,
    /// The cluster that has described its map.
    cluster: u64,
    /// The offset of the key. A key has at most [`MAX_KEY_BYTES`](embergrid_types::MAX_KEY_BYTES).
    key_at: u8,
    key_len: u16,
    is_write: bool,
    is_statement: bool,
    /// Whether it belongs to a [bulk call](crate::wire::is_bulk_call).
    pub(super) is_bulk: bool,
}

impl EncodedOp {
    /// Encodes a statement. The session treats it as a read of `key`: it goes to that key's primary, and is
    /// retried likewise.
    pub(super) fn statement(key: &Key, request: &v1::SqlRequest) -> Self {
        let key = key.packed();
        let mut bytes = Vec::with_capacity(key.len() + MAX_HEAD_BYTES + request.encoded_len());
        bytes.extend_from_slice(key);
        encoding::message::encode(2, request, &mut bytes);
        let key_len = key.len() as u16;
        EncodedOp {
            bytes: bytes.into(),
            cluster: 0,
            key_at: 0,
            key_len,
            is_write: false,
            is_statement: true,
            is_bulk: false,
        }
    }

    /// Whether it belongs among the statements of a frame.
    pub(super) fn is_statement(&self) -> bool {
        self.is_statement
    }

    /// Appends the whole message of a statement to a frame.
    pub(super) fn append_statement_to(&self, statements: &mut Packed<5>, tag: u32) {
        let head = v1::StatementOp { tag, request: None }.encode_to_vec();
        statements.push_packed(&head, &self.bytes[usize::from(self.key_len)..]);
    }

    /// Appends the whole message to a frame for a session in `cluster`.
    pub(super) fn append_to(&self, ops: &mut Packed<3>, tag: u32, number: u64, cluster: u64) {
        let mut head = [0; MAX_HEAD_BYTES];
        let mut rest = &mut head[..];

        // Protobuf omits fields with default values. The cluster is sent only if it is not the session's.
        if tag != 0 {
            encoding::uint32::encode(1, &tag, &mut rest);
        }
        if number != 0 {
            encoding::uint64::encode(2, &number, &mut rest);
        }
        if self.cluster != cluster {
            encoding::fixed64::encode(14, &self.cluster, &mut rest);
        }

        let len = MAX_HEAD_BYTES - rest.len();
        ops.push_packed(&head[..len], &self.bytes);
    }
}

impl Operation for EncodedOp {
    fn key(&self) -> &[u8] {
        let key_at = usize::from(self.key_at);
        &self.bytes[key_at..key_at + usize::from(self.key_len)]
    }

    fn bytes(&self) -> usize {
        MAX_HEAD_BYTES + self.bytes.len()
    }

    fn is_write(&self) -> bool {
        self.is_write
    }

    fn is_bulk(&self) -> bool {
        self.is_bulk
    }
}

/// Encodes the operations of one call.
#[derive(Debug)]
pub(super) struct OpEncoder<'a> {
    map: v1::MapIdentity,
    idempotency_key: Option<&'a Bytes>,
    traceparent: Option<&'a Bytes>,
    /// The space that an operation needs beside its key and its verb.
    overhead_bytes: usize,
    block: BytesMut,
    /// The minimum size of the next block. The first one has no spare capacity, as most calls have one
    /// operation.
    block_bytes: usize,
}

impl<'a> OpEncoder<'a> {
    pub(super) fn new(
        map: v1::MapIdentity,
        idempotency_key: Option<&'a Bytes>,
        traceparent: Option<&'a Bytes>,
    ) -> Self {
        let overhead_bytes = MAX_HEAD_BYTES
            + idempotency_key.map_or(0, |key| MAX_KEYED_BYTES + key.len())
            + traceparent.map_or(0, |text| MAX_TRACED_BYTES + text.len());
        OpEncoder {
            map,
            idempotency_key,
            traceparent,
            overhead_bytes,
            block: BytesMut::new(),
            block_bytes: 0,
        }
    }

    /// Encodes one more operation. `occurrence` gives the [number of earlier writes](super::occurrences) to
    /// the row, and is called only if there is an idempotency key.
    pub(super) fn encode(&mut self, key: &[u8], verb: &Verb, occurrence: impl FnOnce() -> u32) -> EncodedOp {
        let bytes = self.overhead_bytes + key.len() + verb.encoded_len();
        if self.block.capacity() < bytes {
            self.block = BytesMut::with_capacity(self.block_bytes.max(bytes));
            self.block_bytes = BLOCK_BYTES;
        }

        let block = &mut self.block;
        encoding::uint32::encode(3, &self.map.id, block);
        encoding::encode_key(4, WireType::LengthDelimited, block);
        encoding::encode_varint(key.len() as u64, block);
        let key_at = block.len() as u8;
        block.put_slice(key);
        verb.encode(block);
        if let Some(key) = self.idempotency_key {
            append_idempotency_key(block, key, occurrence());
        }
        if let Some(traceparent) = self.traceparent
            && !verb.is_read()
        {
            encoding::bytes::encode(18, traceparent, block);
        }

        EncodedOp {
            bytes: block.split().freeze(),
            cluster: self.map.cluster,
            key_at,
            key_len: key.len() as u16,
            is_write: !verb.is_read(),
            is_statement: false,
            is_bulk: false,
        }
    }
}

#[cold]
fn append_idempotency_key(block: &mut BytesMut, key: &Bytes, occurrence: u32) {
    encoding::bytes::encode(15, key, block);
    encoding::uint32::encode(16, &occurrence, block);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::v1;

    #[test]
    fn a_statement_is_sent_without_the_key_that_routes_it() {
        let key = Key::from(7);
        let request = v1::SqlRequest { statement: "SELECT 1".into(), ..Default::default() };
        let encoded = EncodedOp::statement(&key, &request);
        let mut statements = Packed::default();
        assert_eq!(encoded.key(), key.packed());
        encoded.append_statement_to(&mut statements, u32::MAX);
        assert!(statements.len() <= encoded.bytes());
        let sent = statements.elements().read_next().unwrap().decode();
        assert_eq!(sent, Ok(v1::StatementOp { tag: u32::MAX, request: Some(request) }));
    }

    #[test]
    fn an_idempotency_key_and_a_traceparent_fit_in_the_reserved_block() {
        let name = Bytes::from(vec![b'k'; 255]);
        let traceparent = Bytes::from(vec![b'0'; 55]);
        let verb = Verb::Remove(v1::RemoveOp::default());
        let mut encoder =
            OpEncoder::new(v1::MapIdentity { cluster: 7, id: u32::MAX }, Some(&name), Some(&traceparent));
        let encoded = encoder.encode(&[1], &verb, || u32::MAX).bytes;
        assert!(encoded.len() <= encoder.overhead_bytes + 1 + verb.encoded_len());
        let op = v1::Op::decode(encoded).unwrap();
        assert_eq!((op.idempotency_key, op.occurrence), (Some(name), u32::MAX));
        assert_eq!(op.traceparent, Some(traceparent));
    }

    #[test]
    fn an_encoded_operation_is_the_message_without_tag_and_number() {
        let key = [1; 300];
        let put = v1::PutOp { value: vec![7; 5000].into(), want_old: true, ..Default::default() };
        let mut encoder = OpEncoder::new(v1::MapIdentity { cluster: 7, id: u32::MAX }, None, None);
        for verb in [Verb::Get(v1::GetOp { only_version: true }), Verb::Put(put)] {
            let encoded = encoder.encode(&key, &verb, || 1);
            assert_eq!(encoded.key(), key);
            assert_eq!(encoded.is_write(), matches!(verb, Verb::Put(_)));
            for (tag, number, cluster) in [(0, 0, 7), (u32::MAX, u64::MAX, 8)] {
                let op = v1::Op {
                    tag,
                    number,
                    map: u32::MAX,
                    cluster: (cluster != 7).then_some(7),
                    key: Bytes::copy_from_slice(&key),
                    deadline_ms: 0,
                    idempotency_key: None,
                    occurrence: 0,
                    traceparent: None,
                    verb: Some(verb.clone()),
                };
                let mut ops = Packed::default();
                encoded.append_to(&mut ops, tag, number, cluster);
                assert!(ops.len() <= encoded.bytes());
                let element =
                    ops.elements().read_next().map(|element| v1::Op::decode(element.bytes()).unwrap());
                assert_eq!(element, Some(op));
            }
        }
    }
}
