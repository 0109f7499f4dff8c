//! The rule by which background work gives way to live requests.
//!
//! *Background work* is work on many rows, where nobody waits for a single one: jobs, scans, snapshots and
//! bulk loads. A *live request* has only a few operations, and its latency matters. Running work cannot be
//! preempted by the node, and the operating system preempts it only after milliseconds. So:
//!
//! - Background work runs in short slices, and offers its core to other threads after each.
//! - While the node serves live requests, the batches that background work hands to the workers are short too.
//!   On an idle node they are long, because those cost less for each row.
//! - If the node serves live requests and another thread has taken the offered core, cores are scarce. The
//!   work then pauses. On a machine with idle cores it never does, so it keeps its speed there.
//!
//! A low priority for its threads would be simpler. But background work takes locks that the workers need, and
//! on a busy machine it would then hold them for a long time.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    thread,
    time::Duration,
};

use super::{grid::Grid, shared::Shared};

/// A request with fewer operations than this is live.
const LIVE_OPERATIONS: usize = 32;
/// The longest time for which background work gives way after a live request, in microseconds.
const LIVE_FOR_US: u64 = 1_000_000;
/// A yield that takes longer than this has let another thread run. Otherwise it takes about a microsecond.
const CONTENDED_YIELD_US: u64 = 30;
/// The pause after a slice while cores are scarce. It is several times as long as a slice, and as a write.
const PAUSE: Duration = Duration::from_millis(2);

/// Tracks whether a node serves live requests.
#[derive(Debug, Default)]
pub(super) struct LiveRequests {
    until_us: AtomicU64,
}

impl LiveRequests {
    /// Records a request with so many operations.
    pub(super) fn note(&self, operations: usize, now_us: u64) {
        // The period is renewed only after half of it has passed, so that threads mostly just read the cache
        // line.
        if operations < LIVE_OPERATIONS && self.until_us.load(Relaxed) < now_us + LIVE_FOR_US / 2 {
            self.until_us.store(now_us + LIVE_FOR_US, Relaxed);
        }
    }

    fn are_recent(&self, now_us: u64) -> bool {
        now_us < self.until_us.load(Relaxed)
    }

    /// The pause after a slice, given the times at which its thread began and ended to yield.
    fn pause_after_yield(&self, began_us: u64, ended_us: u64) -> Option<Duration> {
        let is_contended = ended_us - began_us > CONTENDED_YIELD_US;
        if is_contended && self.are_recent(ended_us) { Some(PAUSE) } else { None }
    }
}

impl Shared {
    /// See [`Grid::offer_core`].
    fn offer_core(&self) -> Option<Duration> {
        let began_us = self.clock.mono_us();
        thread::yield_now();
        self.live_requests.pause_after_yield(began_us, self.clock.mono_us())
    }

    /// See [`Grid::give_way`].
    pub(super) fn give_way(&self) {
        if let Some(pause) = self.offer_core() {
            thread::sleep(pause);
        }
    }
}

impl Grid {
    /// Whether a live request, one with only a few operations, has arrived within about the last second.
    pub fn has_live_requests(&self) -> bool {
        self.inner.shared.live_requests.are_recent(self.mono_us())
    }

    /// Ends a slice of background work, and offers this thread's core to other threads. Returns the time for
    /// which the work has to pause, if it does.
    pub fn offer_core(&self) -> Option<Duration> {
        self.inner.shared.offer_core()
    }

    /// Like [`offer_core`](Self::offer_core), but blocks the thread for the pause.
    pub fn give_way(&self) {
        self.inner.shared.give_way();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_pauses_only_if_its_core_is_wanted_while_there_are_live_requests() {
        let live = LiveRequests::default();
        live.note(LIVE_OPERATIONS, 0);
        assert_eq!(live.pause_after_yield(0, 1_000), None);

        live.note(1, 1_000);
        assert_eq!(live.pause_after_yield(2_000, 3_000), Some(PAUSE));
        assert_eq!(live.pause_after_yield(2_000, 2_001), None);
        assert_eq!(live.pause_after_yield(LIVE_FOR_US, LIVE_FOR_US + 1_000), None);
    }
}
