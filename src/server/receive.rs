//! Protection against slow requests: bodies keep a minimum rate while they arrive, and share one memory budget.

use std::{future::pending, sync::Arc, time::Duration};

use axum::body::{Body, BodyDataStream, Bytes};
use futures_util::stream::unfold;
use tokio::{sync::oneshot, time::timeout};
use tokio_stream::StreamExt;

use embergrid_base::types::{Error, Result};
use embergrid_node::runtime::{Clock, ReceiveShare};
use embergrid_service::reservation::FREE_BYTES;

/// The longest pause between two pieces of a body.
const PAUSE_US: u64 = 10_000_000;
/// The slowest body. One that comes a byte at a time would hold its memory for ever.
const LEAST_BYTES_PER_S: u64 = 8 << 10;

/// The body of a request, while it arrives.
pub(super) struct Receiving {
    pub(super) clock: Clock,
    pub(super) share: Arc<ReceiveShare>,
    /// Ends the request, and tells the client why.
    pub(super) refuse: oneshot::Sender<Error>,
}

impl Receiving {
    /// Passes the body on as it arrives.
    pub(super) fn pass_on(self, body: Body) -> Body {
        let state = State { receiving: self, pieces: body.into_data_stream(), left_us: PAUSE_US, bytes: 0 };
        Body::from_stream(unfold(state, State::next))
    }
}

struct State {
    receiving: Receiving,
    pieces: BodyDataStream,
    /// How long the client may pause now. Each piece earns it time, up to the longest pause.
    left_us: u64,
    bytes: usize,
}

type Piece = std::result::Result<Bytes, axum::Error>;

impl State {
    async fn next(mut self) -> Option<(Piece, Self)> {
        let since_us = self.receiving.clock.mono_us();
        let arrived = timeout(Duration::from_micros(self.left_us), self.pieces.next()).await;
        let error = match arrived {
            Ok(Some(Ok(piece))) => match self.count(piece.len(), since_us) {
                Ok(()) => return Some((Ok(piece), self)),
                Err(error) => error,
            },
            Ok(Some(Err(error))) => return Some((Err(error), self)),
            Ok(None) => return None,
            Err(_) => Error::deadline("the rest of the request did not arrive in time")
                .hint(format!("send at least {LEAST_BYTES_PER_S} bytes a second")),
        };
        if self.receiving.refuse.send(error).is_ok() {
            // The request ends here, and this with it.
            pending::<()>().await;
        }
        // It was answered before its body had arrived: nobody waits for the rest.
        None
    }

    fn count(&mut self, bytes: usize, since_us: u64) -> Result<()> {
        let paused_us = self.receiving.clock.mono_us().saturating_sub(since_us);
        let earned_us = bytes as u64 * 1_000_000 / LEAST_BYTES_PER_S;
        self.left_us = (self.left_us.saturating_sub(paused_us) + earned_us).min(PAUSE_US);
        let before = self.bytes.max(FREE_BYTES);
        self.bytes += bytes;
        self.receiving.share.take(self.bytes.max(FREE_BYTES) - before)
    }
}
