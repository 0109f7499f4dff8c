//! Memory that is held for a client: it counts against the node's budget, for a limited time.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{sync::oneshot, time::timeout};

use embergrid_base::types::Result;
use embergrid_node::runtime::{ReceiveBudget, ReceiveShare};

/// The longest time for which memory that waits for a client holds its share of the budget.
const LONGEST_HOLD: Duration = Duration::from_secs(30);
/// Bytes of each request that do not count: rows of the usual size get in, whoever uploads what.
pub const FREE_BYTES: usize = 16 << 10;

/// Reserves memory for what a client has sent on a connection.
#[derive(Clone)]
pub struct Reserver {
    budget: ReceiveBudget,
    close: Arc<dyn Fn() + Send + Sync>,
    longest_hold: Duration,
}

/// Memory that counts against the budget until this is dropped. If that takes longer than 30 s, as it does for a
/// client that sends and does not read, the connection is closed, which frees the memory.
#[derive(Debug)]
pub struct Reservation {
    _share: ReceiveShare,
    _timer: Timer,
}

impl Reserver {
    /// Reserves from `budget`. `close` closes the client's connection.
    pub fn new(budget: ReceiveBudget, close: impl Fn() + Send + Sync + 'static) -> Self {
        Reserver { budget, close: Arc::new(close), longest_hold: LONGEST_HOLD }
    }

    /// Fails with `overloaded` if the budget lacks so many bytes.
    pub fn reserve(&self, bytes: usize) -> Result<Reservation> {
        let share = self.budget.share();
        share.take(bytes)?;
        let close = self.close.clone();
        let timer = Timer::start(self.longest_hold, move || close());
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

/// Bytes that hold a share of the budget until they are dropped, or for 30 s: a client that does not read its
/// response must not keep all others out.
pub fn charged(bytes: Vec<u8>, share: impl Into<Arc<ReceiveShare>>) -> Bytes {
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
    use tokio::time::sleep;
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[tokio::test]
    async fn a_reservation_closes_its_connection_only_if_it_is_held_too_long() {
        let (closed, longest_hold) = (CancellationToken::new(), Duration::from_millis(5));
        let connection = closed.clone();
        let reserver =
            Reserver { longest_hold, ..Reserver::new(ReceiveBudget::new(10), move || connection.cancel()) };
        drop(reserver.reserve(10).unwrap());
        sleep(longest_hold * 2).await;
        assert!(!closed.is_cancelled());
        let _held = reserver.reserve(10).unwrap();
        closed.cancelled().await;
    }
}
