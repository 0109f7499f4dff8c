//! Admission of the messages of gRPC requests.
//!
//! A short message can take far more memory once it is decompressed and decoded. So the body of a request is
//! split into its messages before tonic gets it. Each is decompressed, its decoded size is estimated, and
//! that is charged to the request's reservation (`share`) in the node's memory budget.

use std::sync::Arc;

use axum::{
    body::{Body, BodyDataStream},
    extract::Request,
    http::HeaderValue,
};
use bytes::{BufMut, Bytes, BytesMut};
use embergrid_client::wire::to_status;
use embergrid_node::budget::{FREE_BYTES, Reservation};
use embergrid_service::offload::offload;
use embergrid_types::{Error, Result};
use futures_util::{TryStreamExt, stream::try_unfold};
use tonic::Status;

use super::footprint::Descriptors;
use crate::inflate::inflate;

/// The prefix of a message: whether it is compressed, and its length.
pub(super) const PREFIX_BYTES: usize = 5;
/// A message up to this length is admitted without an estimate of its decoded size.
const SMALL_BYTES: usize = 1 << 10;

/// Admits the messages of the calls whose request is a single message. The default value knows no calls, and
/// so lets every request pass.
#[derive(Debug, Default)]
pub(crate) struct MessageAdmission {
    descriptors: Descriptors,
    max_bytes: usize,
}

impl MessageAdmission {
    /// `max_bytes` is the size limit of a message.
    pub(crate) fn new(max_bytes: usize) -> Result<Arc<Self>> {
        Ok(Arc::new(MessageAdmission { descriptors: Descriptors::new()?, max_bytes }))
    }

    /// Charges each message of the request to `share` as it is read. Other requests pass unchanged.
    pub(crate) fn guard(self: &Arc<Self>, request: Request, share: &Arc<Reservation>) -> Request {
        let Some(name) = self.descriptors.request(request.uri().path()) else { return request };
        let encoding = request.headers().get("grpc-encoding").cloned();
        let call = Call { admission: self.clone(), name: name.into(), encoding, share: share.clone() };
        request.map(|body| {
            let messages = Messages { call, pieces: body.into_data_stream(), buffer: BytesMut::new() };
            Body::from_stream(try_unfold(messages, Messages::next))
        })
    }
}

/// The settings and the reservation with which the messages of one request are admitted.
struct Call {
    admission: Arc<MessageAdmission>,
    /// The message type of the request.
    name: Arc<str>,
    encoding: Option<HeaderValue>,
    share: Arc<Reservation>,
}

/// Splits a body into its messages, each with its prefix. Unlike the reader in `frames.rs`, it reserves
/// nothing for a stated length, so its buffer grows only as bytes arrive.
struct Messages {
    call: Call,
    pieces: BodyDataStream,
    buffer: BytesMut,
}

impl Messages {
    async fn next(mut self) -> std::result::Result<Option<(Bytes, Self)>, Status> {
        loop {
            if let Some([_, length @ ..]) = self.buffer.first_chunk::<PREFIX_BYTES>() {
                let length = u32::from_be_bytes(*length) as usize;
                self.call.check_length(length).map_err(to_status)?;
                if self.buffer.len() >= PREFIX_BYTES + length {
                    let framed = self.buffer.split_to(PREFIX_BYTES + length).freeze();
                    return Ok(Some((self.call.admit(framed).await.map_err(to_status)?, self)));
                }
            }

            match self.pieces.try_next().await.map_err(|error| Status::from_error(error.into_inner()))? {
                Some(piece) => self.buffer.extend_from_slice(&piece),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(to_status(Error::invalid("the request ends within a message"))),
            }
        }
    }
}

impl Call {
    /// Reserves the memory for a message with its prefix, and returns it decompressed.
    async fn admit(&self, mut framed: Bytes) -> Result<Bytes> {
        // The first byte of the prefix is 1 if the message is compressed.
        if let (1, Some(encoding)) = (framed[0], &self.encoding) {
            let compressed = framed.slice(PREFIX_BYTES..);
            let most = self.admission.max_bytes;
            let message = inflate(encoding.as_bytes(), compressed, most, self.share.clone()).await?;
            self.check_length(message.len())?;

            let mut plain = BytesMut::with_capacity(PREFIX_BYTES + message.len());
            plain.put_u8(0);
            plain.put_u32(message.len() as u32);
            plain.put_slice(&message);
            framed = plain.freeze();
        }

        if framed.len() > SMALL_BYTES {
            let admission = self.admission.clone();
            let name = self.name.clone();
            let message = framed.slice(PREFIX_BYTES..);
            let estimate = move || {
                let bytes = admission.descriptors.footprint(&name, &message);
                bytes.map_err(|error| Error::invalid(format!("the request is malformed: {error}")))
            };
            self.share.take(offload(framed.len(), estimate).await?.saturating_sub(FREE_BYTES))?;
        }
        Ok(framed)
    }

    fn check_length(&self, length: usize) -> Result<()> {
        let most = self.admission.max_bytes;
        if length <= most {
            return Ok(());
        }
        Err(Error::invalid(format!("the message has more than the {most} bytes allowed"))
            .hint("send less at a time; the limit is `server.frame_bytes`"))
    }
}
