//! A timer that any thread can set to an earlier time.
//!
//! A node has one alarm for the deadlines of all its workers. Each worker sets its next deadline after it has
//! handled a batch of messages, and one task waits for the alarm and wakes the workers that are due.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use tokio::sync::Notify;

use super::clock::Clock;

/// The longest sleep, in microseconds. tokio's timers do not count the time for which the machine is
/// suspended, so a longer sleep could miss a deadline by far.
const MAX_SLEEP_US: u64 = 500_000;

/// Expires at the earliest of the deadlines that were set since it last expired. One task waits for it.
#[derive(Debug)]
pub(super) struct Alarm {
    due_us: AtomicU64,
    advanced: Notify,
}

impl Alarm {
    /// An alarm without a deadline.
    pub(super) fn new() -> Self {
        Alarm { due_us: AtomicU64::new(u64::MAX), advanced: Notify::new() }
    }

    /// Sets a deadline. Unless it is the earliest, this costs one read.
    pub(super) fn set(&self, due_us: u64) {
        // The plain load comes first, so that the usual call does not write to the shared cache line.
        if due_us < self.due_us.load(SeqCst) && due_us < self.due_us.fetch_min(due_us, SeqCst) {
            self.advanced.notify_one();
        }
    }

    /// Waits for the earliest deadline, but at least until `from_us`, and at most [`MAX_SLEEP_US`] beyond
    /// that. Then it clears all deadlines, so the caller has to set the later ones again.
    pub(super) async fn expired(&self, clock: Clock, from_us: u64) {
        loop {
            tokio::select! {
                () = clock.sleep_until(self.due_us.load(SeqCst).clamp(from_us, from_us + MAX_SLEEP_US)) => break,
                () = self.advanced.notified() => {}
            }
        }

        self.due_us.store(u64::MAX, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const HOUR_US: u64 = 3_600_000_000;

    #[tokio::test]
    async fn only_an_earlier_deadline_wakes_the_task() {
        let alarm = Alarm::new();
        let wakes = [HOUR_US, 2 * HOUR_US, HOUR_US, 1].map(|due_us| {
            alarm.set(due_us);
            alarm.advanced.notified().now_or_never().is_some()
        });
        assert_eq!((wakes, alarm.due_us.load(SeqCst)), ([true, false, false, true], 1));
        alarm.expired(Clock::start(), 0).await;
        assert_eq!(alarm.due_us.load(SeqCst), u64::MAX);
    }
}
