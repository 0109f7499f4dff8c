//! Protection against slow requests: bodies keep a minimum rate while they arrive, and share one memory budget.

use std::{future::pending, sync::Arc, time::Duration};

use axum::{
    body::{Body, BodyDataStream, Bytes},
    http::Extensions,
};
use futures_util::stream::unfold;
use tokio::{sync::oneshot, time::timeout};
use tokio_stream::StreamExt;

use super::connections::Connection;
use embergrid_base::types::{Error, Result};
use embergrid_node::runtime::{Clock, ReceiveBudget, ReceiveShare};

/// The longest pause between two pieces of a body.
const PAUSE_US: u64 = 10_000_000;
/// The slowest body. One that comes a byte at a time would hold its memory for ever.
const LEAST_BYTES_PER_S: u64 = 8 << 10;
/// The longest time for which memory that waits for a client holds its share of the budget.
const LONGEST_HOLD: Duration = Duration::from_secs(30);
/// Bytes of each request that do not count: rows of the usual size get in, whoever uploads what.
pub(super) const FREE_BYTES: usize = 16 << 10;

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

/// Reserves memory for what a client has sent on a connection.
#[derive(Clone, Debug)]
pub(super) struct Reserver {
    budget: ReceiveBudget,
    connection: Option<Connection>,
    longest_hold: Duration,
}

/// Memory that counts against the budget until this is dropped. If that takes longer than [`LONGEST_HOLD`], as it does for a
/// client that sends and does not read, the connection is closed, which frees the memory.
#[derive(Debug)]
pub(super) struct Reservation {
    _share: ReceiveShare,
    _timer: Timer,
}

impl Reserver {
    /// For the connection of the request that has these extensions.
    pub(super) fn new(budget: ReceiveBudget, extensions: &Extensions) -> Self {
        Reserver { budget, connection: extensions.get().cloned(), longest_hold: LONGEST_HOLD }
    }

    /// Fails with `overloaded` if the budget lacks so many bytes.
    pub(super) fn reserve(&self, bytes: usize) -> Result<Reservation> {
        let share = self.budget.share();
        share.take(bytes)?;
        let connection = self.connection.clone();
        let timer = Timer::start(self.longest_hold, move || connection.iter().for_each(Connection::close));
        Ok(Reservation { _share: share, _timer: timer })
    }
}

/// Calls a function after a delay, unless it is dropped before. Either way the function is dropped, with what it owns.
#[derive(Debug)]
struct Timer {
    _cancel: oneshot::Sender<()>,
}

impl Timer {
    fn start(delay: Duration, expire: impl FnOnce() + Send + 'static) -> Self {
        let (cancel, cancelled) = oneshot::channel();
        tokio::spawn(async move {
            if timeout(delay, cancelled).await.is_err() {
                expire();
            }
        });
        Timer { _cancel: cancel }
    }
}

/// Bytes that hold a share of the budget until they are dropped, or for [`LONGEST_HOLD`]: a client that does not read its
/// response must not keep all others out.
pub(super) fn charged(bytes: Vec<u8>, share: impl Into<Arc<ReceiveShare>>) -> Bytes {
    struct Charged {
        bytes: Vec<u8>,
        _timer: Timer,
    }
    impl AsRef<[u8]> for Charged {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    if bytes.len() <= FREE_BYTES {
        return bytes.into();
    }
    let share: Arc<ReceiveShare> = share.into();
    Bytes::from_owner(Charged { bytes, _timer: Timer::start(LONGEST_HOLD, move || drop(share)) })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test]
    async fn a_reservation_closes_its_connection_only_if_it_is_held_too_long() {
        let (connection, closed) = Connection::watched();
        let (mut closed, longest_hold) = (pin!(closed), Duration::from_millis(5));
        let reserver =
            Reserver { budget: ReceiveBudget::new(10), connection: Some(connection), longest_hold };
        drop(reserver.reserve(10).unwrap());
        sleep(longest_hold * 2).await;
        assert_eq!(closed.as_mut().now_or_never(), None);
        let _held = reserver.reserve(10).unwrap();
        closed.await;
    }
}
