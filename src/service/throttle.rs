//! Throttling of a session that floods a congested node (protocol rule 12). Its writes then queue in its own connection, and not
//! in front of those of other clients.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::{Sleep, sleep};

use embergrid_node::runtime::Queue;

/// A session with fewer writes in flight is never throttled.
const MIN_WRITES: usize = 64;
/// The longest time for which a frame is held back, in microseconds. The congestion may be another client's, and the frame may
/// have reads too.
const MAX_DELAY_US: u64 = 100_000;
/// The interval at which a throttled session checks the congestion, unless its own answers wake it. These may take any time.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Counts the writes of a session that are in flight at this node, and decides whether the rest of its frame has to wait.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The writes of earlier frames do not count. They have outlasted the longest delay, so they may be waiting for something
    /// else, such as a replica that has failed, and would delay each further frame as long.
    counted_from_us: u64,
    writes: usize,
    /// Those of them whose map has a synchronous binding.
    scored: usize,
}

impl Throttle {
    /// A write of the frame that arrived at `frame_us` is submitted.
    pub(super) fn note_write(&mut self, frame_us: u64, is_scored: bool) {
        if frame_us >= self.counted_from_us {
            self.writes += 1;
            self.scored += usize::from(is_scored);
        }
    }

    /// That write is answered.
    pub(super) fn note_answer(&mut self, frame_us: u64, is_scored: bool) {
        if frame_us >= self.counted_from_us {
            self.writes -= 1;
            self.scored -= usize::from(is_scored);
        }
    }

    /// Whether the rest of the latest frame, which arrived at `frame_us`, has to wait.
    pub(super) fn holds(&mut self, frame_us: u64, now_us: u64, is_congested: impl Fn(Queue) -> bool) -> bool {
        if now_us >= frame_us + MAX_DELAY_US {
            *self = Throttle { counted_from_us: frame_us + 1, writes: 0, scored: 0 };
        }
        (self.writes >= MIN_WRITES && is_congested(Queue::Workers))
            || (self.scored >= MIN_WRITES && is_congested(Queue::ScorePool))
    }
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

    fn with_writes(count: usize, is_scored: bool) -> Throttle {
        let mut throttle = Throttle::default();
        (0..count).for_each(|_| throttle.note_write(0, is_scored));
        throttle
    }

    #[test]
    fn a_frame_waits_while_many_writes_are_in_flight_and_the_node_is_congested() {
        let mut throttle = with_writes(MIN_WRITES, false);
        assert!(throttle.holds(0, MAX_DELAY_US - 1, |_| true));
        assert!(!throttle.holds(0, 0, |_| false));
        throttle.note_answer(0, false);
        assert!(!throttle.holds(0, 0, |_| true));
    }

    #[test]
    fn only_scored_writes_wait_for_the_score_pool() {
        let is_congested = |queue| queue == Queue::ScorePool;
        assert!(!with_writes(1_000, false).holds(0, 0, is_congested));
        assert!(with_writes(MIN_WRITES, true).holds(0, 0, is_congested));
    }

    #[test]
    fn stalled_writes_delay_one_frame_only() {
        let (mut throttle, later_us) = (with_writes(1_000, true), MAX_DELAY_US);
        assert!(!throttle.holds(0, later_us, |_| true));
        (0..MIN_WRITES).for_each(|_| throttle.note_write(0, true));
        assert!(!throttle.holds(later_us, later_us, |_| true), "nor does the rest of that frame count");

        (0..MIN_WRITES).for_each(|_| throttle.note_write(later_us, true));
        (0..1_000).for_each(|_| throttle.note_answer(0, true));
        assert!(throttle.holds(later_us, later_us, |_| true), "a flood beside them is still throttled");
    }
}
