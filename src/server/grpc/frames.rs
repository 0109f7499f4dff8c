//! Reads the frames of a session from the body of its request.
//!
//! A session is the long-lived gRPC stream of an SDK, and a frame is one of its messages, with any number of
//! operations. On the wire, each has gRPC's prefix: a byte that says whether it is compressed, and its
//! length.
//!
//! tonic's decoder is bypassed: it allocates a message without asking the node's memory budget, and keeps a
//! buffer as long as the longest message for the life of the stream.

use std::{sync::Arc, time::Duration};

use axum::{
    body::{Body, BodyDataStream},
    extract::Request,
    http::Extensions,
};
use bytes::Bytes;
use embergrid_client::wire::ClientFrame;
use embergrid_node::budget::Reservation;
use embergrid_service::{Frames, Reserver};
use embergrid_types::{Error, Result};
use futures_util::{StreamExt, TryStreamExt, stream::try_unfold};
use parking_lot::Mutex;
use prost::Message;
use tokio::time::{sleep, timeout};

use super::messages::PREFIX_BYTES;

/// A frame of up to this length does not count against the budget.
const FREE_BYTES: usize = 64 << 10;
/// Timeout for each stage of a longer frame: its first bytes, its reservation, and its rest.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Retry interval for a reservation.
const RETRY: Duration = Duration::from_millis(10);

/// The body of a session's request, which bypasses tonic.
#[derive(Clone)]
struct DetachedBody(Arc<Mutex<Body>>);

/// Moves the body of a request into its extensions, where [`read`] finds it.
pub(crate) fn detach_body(mut request: Request) -> Request {
    let body = std::mem::take(request.body_mut());
    request.extensions_mut().insert(DetachedBody(Arc::new(Mutex::new(body))));
    request
}

/// The frames of a request whose body was detached, of at most `max_bytes` each.
pub(super) fn read(extensions: &Extensions, reserver: Reserver, max_bytes: usize) -> Frames {
    let body = extensions.get::<DetachedBody>().map(|body| std::mem::take(&mut *body.0.lock()));
    Reader::frames(body.unwrap_or_default(), reserver, max_bytes, TIMEOUT)
}

struct Reader {
    pieces: BodyDataStream,
    /// Read buffer: the unread bytes of the last piece.
    piece: Bytes,
    reserver: Reserver,
    max_bytes: usize,
    timeout: Duration,
}

impl Reader {
    fn frames(body: Body, reserver: Reserver, max_bytes: usize, timeout: Duration) -> Frames {
        let pieces = body.into_data_stream();
        try_unfold(Reader { pieces, piece: Bytes::new(), reserver, max_bytes, timeout }, Reader::next).boxed()
    }

    async fn next(mut self) -> Result<Option<((ClientFrame, Option<Reservation>), Self)>> {
        if !self.fill().await? {
            return Ok(None);
        }

        let length = self.length().await?;
        let (bytes, reservation) = if length <= FREE_BYTES {
            (self.take(length).await?, None)
        } else {
            // Boxed, because its timers would make the future of every frame large.
            Box::pin(self.take_long(length)).await?
        };

        let malformed = |error| Error::invalid(format!("a frame is malformed: {error}"));
        Ok(Some(((ClientFrame::decode(bytes).map_err(malformed)?, reservation), self)))
    }

    /// Reads the prefix of a frame.
    async fn length(&mut self) -> Result<usize> {
        let [0, a, b, c, d] = self.take(PREFIX_BYTES).await?[..] else {
            return Err(Error::invalid("the frames of a session cannot be compressed"));
        };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        let max = self.max_bytes;
        if length > max {
            return Err(Error::invalid(format!("a frame has more than the {max} bytes allowed"))
                .hint("send fewer operations at a time"));
        }
        Ok(length)
    }

    /// Reads a frame that counts against the budget, and waits for memory if there is none.
    async fn take_long(&mut self, length: usize) -> Result<(Bytes, Option<Reservation>)> {
        let late =
            |_| Error::deadline("the rest of a frame did not arrive in time").hint("send shorter frames");
        // Memory is reserved only after the first bytes have arrived, so that a prefix alone cannot claim
        // any.
        let head = timeout(self.timeout, self.take(FREE_BYTES)).await.map_err(late)??;

        let waiting = async {
            loop {
                match self.reserver.reserve(length) {
                    Ok(reservation) => break reservation,
                    Err(_) => sleep(RETRY).await,
                }
            }
        };
        let reservation = timeout(self.timeout, waiting).await.or_else(|_| self.reserver.reserve(length))?;

        let mut bytes = Vec::with_capacity(length);
        bytes.extend_from_slice(&head);
        Ok((timeout(self.timeout, self.complete(bytes, length)).await.map_err(late)??, Some(reservation)))
    }

    /// The next bytes of the body.
    async fn take(&mut self, length: usize) -> Result<Bytes> {
        if self.piece.len() >= length {
            return Ok(self.piece.split_to(length));
        }
        self.complete(Vec::with_capacity(length), length).await
    }

    /// Appends the next bytes of the body, up to a length.
    async fn complete(&mut self, mut bytes: Vec<u8>, length: usize) -> Result<Bytes> {
        while bytes.len() < length {
            if !self.fill().await? {
                return Err(Error::invalid("the request ends within a frame"));
            }
            bytes.extend_from_slice(&self.piece.split_to(self.piece.len().min(length - bytes.len())));
        }
        Ok(bytes.into())
    }

    /// Waits until there is something to read. False at the end of the body.
    async fn fill(&mut self) -> Result<bool> {
        while self.piece.is_empty() {
            // Drop the used-up piece before waiting, because even an empty slice keeps its buffer alive.
            self.piece = Bytes::new();
            let broken = |error| Error::unavailable(format!("the stream of the session is broken: {error}"));
            let Some(piece) = self.pieces.try_next().await.map_err(broken)? else { return Ok(false) };
            self.piece = piece;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use embergrid_client::wire::v1;
    use embergrid_node::budget::{Budget, Tenant};
    use embergrid_types::Class;
    use futures_util::stream::{iter, pending};

    use super::*;

    fn frame(key_bytes: usize) -> (ClientFrame, Vec<u8>) {
        let mut frame = ClientFrame { acknowledged_below: 7, ..Default::default() };
        frame.ops.push(&v1::Op { key: vec![1; key_bytes].into(), ..Default::default() });
        let bytes = [&[0][..], &(frame.encoded_len() as u32).to_be_bytes(), &frame.encode_to_vec()].concat();
        (frame, bytes)
    }

    fn frames(body: Body, budget: &Budget, timeout: Duration) -> Frames {
        let reserver =
            Reserver { budget: budget.clone(), tenant: Tenant::ANONYMOUS, disconnect: Arc::new(|| ()) };
        Reader::frames(body, reserver, 1 << 20, timeout)
    }

    fn pieces(bytes: &[u8], length: usize) -> Vec<std::result::Result<Bytes, Infallible>> {
        bytes.chunks(length).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect()
    }

    #[tokio::test]
    async fn frames_are_the_same_however_the_body_is_cut() {
        let (expected, bytes): (Vec<_>, Vec<_>) = [3, 100_000, 0, 40].map(frame).into_iter().unzip();
        for length in [1, 4, 7, 16 << 10, usize::MAX] {
            let body = Body::from_stream(iter(pieces(&bytes.concat(), length)));
            let read = frames(body, &Budget::new(None, 200_000), TIMEOUT).map_ok(|(frame, _)| frame);
            assert_eq!(read.try_collect::<Vec<_>>().await.unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn a_long_frame_waits_for_the_memory_of_another_and_a_short_one_needs_none() {
        let budget = Budget::new(None, 150_000);
        let first_frame =
            async |key_bytes, timeout| frames(frame(key_bytes).1.into(), &budget, timeout).try_next().await;
        let held = first_frame(100_000, RETRY).await.unwrap();
        assert_eq!(first_frame(100_000, RETRY).await.unwrap_err().class, Class::Overloaded);
        first_frame(60_000, RETRY).await.unwrap();
        let release = async {
            sleep(RETRY).await;
            drop(held);
        };
        tokio::join!(first_frame(100_000, TIMEOUT), release).0.unwrap();
    }

    #[tokio::test]
    async fn a_frame_that_is_too_long_cut_short_or_stalled_ends_the_stream() {
        let budget = Budget::new(None, 2 << 20);
        let error = async |body| frames(body, &budget, RETRY).try_next().await.unwrap_err();
        assert!(error(frame(1 << 20).1.into()).await.message.contains("more than the 1048576 bytes"));
        let half = &frame(100_000).1[..50_000];
        assert!(error(half.to_vec().into()).await.message.contains("ends within a frame"));
        let stalled = Body::from_stream(iter(pieces(half, 1 << 10)).chain(pending()));
        assert_eq!(error(stalled).await.class, Class::Deadline);
    }
}
