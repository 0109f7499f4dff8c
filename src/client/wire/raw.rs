//! A gRPC codec for messages that are already encoded.
//!
//! tonic's machinery is generic over the codec, so a typed codec compiles a copy of it for each method.
//! Methods that are not on a hot path share one copy through this codec, at the cost of copying each outgoing
//! message once more.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tonic::{
    Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// Passes encoded messages through unchanged.
#[derive(Clone, Copy, Debug, Default)]
pub struct RawCodec;

impl RawCodec {
    /// Decodes a message. Fails with `INTERNAL` if it is malformed, as tonic's generated code does.
    pub fn parse<M: Message + Default>(encoded: Bytes) -> Result<M, Status> {
        M::decode(encoded).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        RawCodec
    }

    fn decoder(&mut self) -> Self {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
