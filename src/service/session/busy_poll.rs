//! Adaptive busy polling: after a reply, the thread polls its sockets for a moment instead of going to sleep.
//!
//! For a nearby client that waits for each reply, waking the thread is a large part of the round trip.
//! Polling costs CPU time, so a session, the stream of one SDK client, polls only while its messages
//! (*frames*) do arrive within the time limit. Other tasks of the thread run meanwhile.

use embergrid_node::runtime::Clock;
use tokio::task::{JoinHandle, yield_now};

/// The bounds on the number of consecutive short waits that a session needs before it polls.
const MIN_STREAK: u32 = 2;
const MAX_STREAK: u32 = 256;

/// The busy polling of one session.
#[derive(Debug)]
pub(super) struct BusyPoll {
    clock: Clock,
    limit_us: u64,
    predictor: WaitPredictor,
    waiting_since_us: Option<u64>,
    /// Keeps the thread awake. It ends by itself at the limit.
    task: Option<JoinHandle<()>>,
}

impl BusyPoll {
    /// Polls for at most `limit_us` at a time; never if that is 0.
    pub(super) fn new(limit_us: u64) -> Self {
        BusyPoll {
            clock: Clock::start(),
            limit_us,
            predictor: WaitPredictor::new(),
            waiting_since_us: None,
            task: None,
        }
    }

    /// The session has answered everything, and waits for a frame. Further calls do not prolong the polling.
    pub(super) fn begin_wait(&mut self) {
        if self.waiting_since_us.is_some() {
            return;
        }

        let now_us = self.clock.mono_us();
        self.waiting_since_us = Some(now_us);
        if self.predictor.is_worth_polling() {
            self.task = Some(tokio::spawn(stay_awake(self.clock, now_us + self.limit_us)));
        }
    }

    /// A frame has arrived.
    pub(super) fn end_wait(&mut self) {
        if let Some(since_us) = self.waiting_since_us.take() {
            self.predictor.record(self.clock.mono_us() < since_us + self.limit_us);
        }
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }
}

/// At each yield the runtime runs its other tasks, and polls its sockets without blocking.
async fn stay_awake(clock: Clock, until_us: u64) {
    while clock.mono_us() < until_us {
        yield_now().await;
    }
}

/// Predicts whether the next wait is short, with exponential backoff after polling in vain. The backoff
/// matters where client and node share a core: there, polling itself makes the wait long.
#[derive(Debug)]
struct WaitPredictor {
    /// Short waits in a row.
    streak: u32,
    /// The streak from which the session polls. It doubles after polling in vain, and falls by one after a
    /// success.
    required: u32,
}

impl WaitPredictor {
    fn new() -> Self {
        WaitPredictor { streak: 0, required: MIN_STREAK }
    }

    fn is_worth_polling(&self) -> bool {
        self.streak >= self.required
    }

    fn record(&mut self, was_short: bool) {
        if self.is_worth_polling() {
            let required = if was_short { self.required - 1 } else { 2 * self.required };
            self.required = required.clamp(MIN_STREAK, MAX_STREAK);
        }
        self.streak = if was_short { self.streak.saturating_add(1) } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In how many of 10,000 waits a session polls. `is_short` is told whether it does.
    fn polls(predictor: &mut WaitPredictor, is_short: impl Fn(bool) -> bool) -> u32 {
        let wait = |_| {
            let is_polling = predictor.is_worth_polling();
            predictor.record(is_short(is_polling));
            u32::from(is_polling)
        };
        (0..10_000).map(wait).sum()
    }

    #[test]
    fn polls_only_while_waits_are_short() {
        let mut predictor = WaitPredictor::new();
        assert_eq!(polls(&mut predictor, |_| false), 0);
        assert_eq!(polls(&mut predictor, |_| true), 10_000 - MIN_STREAK);
        assert_eq!(polls(&mut predictor, |_| false), 1);
    }

    #[test]
    fn backs_off_while_polling_delays_the_client() {
        let mut predictor = WaitPredictor::new();
        assert!(polls(&mut predictor, |is_polling| !is_polling) < 50);
        assert!(polls(&mut predictor, |_| true) >= 10_000 - MAX_STREAK);
    }

    #[tokio::test]
    async fn polling_ends_without_a_frame_and_does_not_begin_again() {
        let mut poll = BusyPoll::new(100);
        poll.predictor.streak = MIN_STREAK;
        poll.begin_wait();
        poll.task.take().unwrap().await.unwrap();
        poll.begin_wait();
        assert!(poll.task.is_none());
    }

    #[test]
    fn a_limit_of_zero_never_polls() {
        let mut poll = BusyPoll::new(0);
        for _ in 0..10 {
            poll.begin_wait();
            assert!(poll.task.is_none());
            poll.end_wait();
        }
    }
}
