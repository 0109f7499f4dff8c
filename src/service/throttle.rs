//! Throttling of a session that floods a congested node (protocol rule 12). Its writes then queue in its own connection, and not
//! in front of those of other clients.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::{Sleep, sleep};

/// A session with fewer writes in flight is never throttled.
const MIN_WRITES: usize = 64;
/// The longest time for which a frame is held back, in microseconds. The congestion may be another client's, and the frame may
/// have reads too.
const MAX_DELAY_US: u64 = 100_000;
/// The interval at which a throttled session checks the congestion, unless its own answers wake it. These may take any time.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Whether the rest of a frame of this age has to wait, in a session with so many writes in flight at this node.
pub(super) fn is_throttled(writes: usize, frame_age_us: u64, is_congested: impl FnOnce() -> bool) -> bool {
    writes >= MIN_WRITES && frame_age_us < MAX_DELAY_US && is_congested()
}

/// Wakes a throttled session for its next check.
#[derive(Debug)]
pub(super) struct RecheckTimer(Pin<Box<Sleep>>);

impl RecheckTimer {
    pub(super) fn new() -> Self {
        RecheckTimer(Box::pin(sleep(Duration::ZERO)))
    }

    /// Starts the interval again. It is ready only if the thread has stalled for all of it.
    pub(super) fn restart(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.0.set(sleep(POLL_INTERVAL));
        self.0.as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_busy_session_at_a_congested_node_is_throttled_and_only_for_a_time() {
        assert!(is_throttled(MIN_WRITES, 0, || true));
        assert!(!is_throttled(MIN_WRITES - 1, 0, || true));
        assert!(!is_throttled(MIN_WRITES, MAX_DELAY_US, || true));
        assert!(!is_throttled(MIN_WRITES, 0, || false));
    }
}
