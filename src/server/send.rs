//! Protection against clients that do not read: the body of every response counts against the node's memory
//! budget until it is sent.
//!
//! [`ResponseBody`] attaches a reservation to the chunks that it hands to the transport, which is released
//! when the transport drops them. If unsent chunks take too much memory, the budget *evicts* clients by
//! closing their connections. A streamed body is also polled through a [`Gate`], which shares the thread's
//! time among clients.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    body::{Body, Bytes, HttpBody},
    http::Version,
};
use embergrid_node::budget::{Budget, FREE_BYTES, Reservation, Tenant};
use futures_util::future::BoxFuture;
use http_body::{Frame, SizeHint};

use super::connections::{ActiveRequest, Gate, Unsent};

/// Shorter chunks are counted only together with later ones.
const SHORT_BYTES: usize = 2 << 10;
/// The memory of an HTTP/2 stream whose answer waits. It is counted with the first chunk, which is therefore
/// never short.
const STREAM_BYTES: usize = SHORT_BYTES;

/// The body of a response. The request counts as in flight until the whole body is sent.
pub(super) struct ResponseBody {
    body: Body,
    active: Option<ActiveRequest>,
    budget: Arc<Budget>,
    tenant: Tenant,
    /// `None` for a body of known length, which is already encoded, so that polling it takes no time.
    gate: Option<Gate>,
    /// Whether the body has been polled. Until then, a unary answer is built but not charged, so it must not
    /// wait at the gate.
    has_begun: bool,
    /// The bytes of the short chunks since the last charge. Chunks leave in order, so a later one carries
    /// their charge.
    uncharged: usize,
    /// The wait for evictions before the next chunk.
    pause: Option<BoxFuture<'static, ()>>,
}

/// A chunk that holds its reservation until the transport drops it.
struct ChargedChunk {
    bytes: Bytes,
    _unsent: Unsent,
    /// `None` while the connection has at most [`FREE_BYTES`] unsent, which the budget does not count.
    _memory: Option<Reservation>,
}

impl AsRef<[u8]> for ChargedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ResponseBody {
    pub(super) fn new(
        body: Body,
        version: Version,
        active: Option<ActiveRequest>,
        budget: Arc<Budget>,
        tenant: Tenant,
    ) -> Self {
        let uncharged = if version == Version::HTTP_2 { STREAM_BYTES } else { 0 };
        let gate = match &active {
            Some(active) if body.size_hint().exact().is_none() => Some(active.gate()),
            _ => None,
        };
        ResponseBody { body, active, gate, has_begun: false, budget, tenant, uncharged, pause: None }
    }

    /// Waits for evictions before a stream encodes its next chunk. Otherwise all streams that are ready would
    /// encode theirs before the first evicted connection has freed any memory.
    fn poll_evictions(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.pause.is_none() && self.budget.is_evicting() && self.body.size_hint().exact().is_none() {
            self.pause = Some(Box::pin(await_evictions(self.budget.clone())));
        }
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        Poll::Ready(())
    }

    fn poll_body(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let body = Pin::new(&mut self.body);
        match &mut self.gate {
            Some(gate) if !std::mem::replace(&mut self.has_begun, true) => gate.run(|| body.poll_frame(cx)),
            Some(gate) => gate.poll(cx, |cx| body.poll_frame(cx)),
            None => body.poll_frame(cx),
        }
    }

    /// Counts a chunk as unsent until the transport drops it.
    fn charge(&mut self, bytes: Bytes) -> Bytes {
        self.uncharged += bytes.len();
        let Some(active) = &self.active else { return bytes };
        if self.uncharged <= SHORT_BYTES {
            return bytes;
        }

        let charged = std::mem::take(&mut self.uncharged);
        let (_unsent, of_connection) = active.count_unsent(charged);
        let _memory = (of_connection > FREE_BYTES)
            .then(|| self.budget.hold_answer(self.tenant, charged, active.closer()));
        Bytes::from_owner(ChargedChunk { bytes, _unsent, _memory })
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        // Stop at once after an eviction, because hundreds of streams may run before the connection's own
        // task notices it.
        if self.active.as_ref().is_some_and(ActiveRequest::is_closed) {
            return Poll::Ready(Some(Err(axum::Error::new("the connection is closed"))));
        }
        ready!(self.poll_evictions(cx));
        self.poll_body(cx).map_ok(|frame| frame.map_data(|bytes| self.charge(bytes)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Waits until evicted clients have freed their memory, or for about a second.
async fn await_evictions(budget: Arc<Budget>) {
    for _ in 0..500 {
        if !budget.is_evicting() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
