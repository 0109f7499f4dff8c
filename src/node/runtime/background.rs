//! The rule by which background work gives way to live requests.
//!
//! *Background work* is work on many rows, where nobody waits for a single one: jobs, scans, snapshots, backups,
//! purges, and the bulk calls of clients. Every other request is *live*, and its latency matters. The node cannot
//! preempt running work, and the operating system preempts it only after milliseconds. So:
//!
//! - Background work runs in short slices. The slice of a snapshot is one partition.
//! - While the node serves live requests, background work offers its core to other threads after each slice, and
//!   the batches that it hands to the workers are short too. On an idle node they are long, because those cost
//!   less for each row.
//! - If another thread takes the offered core, cores are scarce. While live requests keep arriving, all
//!   background work of the node then shares one slice every few milliseconds. On a machine with idle
//!   cores it never pauses, so it keeps its speed there.
//!
//! A low priority for its threads would be simpler. But background work takes locks that the workers need, and
//! on a busy machine it would then hold them for a long time.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    thread,
    time::Duration,
};

use parking_lot::Mutex;

use super::{clock::Clock, grid::Grid, recent::Recent};

/// The time for which background work uses short batches after a live request, in microseconds.
const SHORT_BATCHES_FOR_US: u64 = 1_000_000;
/// The time for which a live request, or a core that was taken, is a reason to pause. Pauses cost far more speed
/// than short batches do, so an occasional request must not cause them for long.
const PAUSES_FOR_US: u64 = 30_000;
/// A yield that takes longer than this has let another thread run. Otherwise it takes about a microsecond.
const CONTENDED_YIELD_US: u64 = 30;
/// The time between two slices while cores are scarce. It is several times as long as a slice, together with
/// the work that the slice causes at the primaries and their backups.
const SLICE_INTERVAL_US: u64 = 4_000;
/// The longest pause, however much work waits. The deadlines of a load's rows run meanwhile.
const MAX_PAUSE_US: u64 = 40_000;

/// Paces the background work of a node.
#[derive(Debug)]
pub struct Pacer {
    clock: Clock,
    /// A live request has arrived, as a reason for short batches.
    request_for_batches: Recent<SHORT_BATCHES_FOR_US>,
    /// A live request has arrived, as a reason to pause. That lasts for a shorter time.
    request_for_pauses: Recent<PAUSES_FOR_US>,
    /// Another thread has taken a core that background work has offered.
    taken_core: Recent<PAUSES_FOR_US>,
    /// The time at which the last slice that waits may begin.
    last_slice_us: Mutex<u64>,
    /// The sum of all pauses so far.
    paused_us: AtomicU64,
}

impl Pacer {
    pub(super) fn new(clock: Clock) -> Self {
        Pacer {
            clock,
            request_for_batches: Recent::default(),
            request_for_pauses: Recent::default(),
            taken_core: Recent::default(),
            last_slice_us: Mutex::new(0),
            paused_us: AtomicU64::new(0),
        }
    }

    /// Records that a live request has arrived at `now_us`, on the monotonic clock.
    pub fn note_live_request(&self, now_us: u64) {
        self.request_for_batches.note(now_us);
        self.request_for_pauses.note(now_us);
    }

    /// Whether a live request has arrived within about the last second.
    pub fn has_live_requests(&self) -> bool {
        self.request_for_batches.is_recent(self.clock.mono_us())
    }

    /// Ends a slice of background work, and offers this thread's core to other threads. Returns the time for
    /// which the work has to pause, if it does. Without live requests, it keeps the core.
    pub fn offer_core(&self) -> Option<Duration> {
        if !self.has_live_requests() {
            return None;
        }

        let began_us = self.clock.mono_us();
        thread::yield_now();
        self.pause_after_yield(began_us, self.clock.mono_us())
    }

    /// Like [`offer_core`](Self::offer_core), but suspends the task for the pause. Without a pause, the task still
    /// lets the others of its thread run.
    pub async fn give_way(&self) {
        match self.offer_core() {
            Some(pause) => tokio::time::sleep(pause).await,
            None => tokio::task::yield_now().await,
        }
    }

    /// Like [`offer_core`](Self::offer_core), but blocks the thread for the pause.
    pub(super) fn give_way_blocking(&self) {
        if let Some(pause) = self.offer_core() {
            thread::sleep(pause);
        }
    }

    /// The pause after a slice, given the times at which its thread began and ended to yield.
    fn pause_after_yield(&self, began_us: u64, ended_us: u64) -> Option<Duration> {
        if ended_us - began_us > CONTENDED_YIELD_US {
            self.taken_core.note(ended_us);
        }
        if !self.taken_core.is_recent(ended_us) || !self.request_for_pauses.is_recent(ended_us) {
            return None;
        }

        let mut last_slice_us = self.last_slice_us.lock();
        let pause_us = (last_slice_us.saturating_sub(ended_us) + SLICE_INTERVAL_US).min(MAX_PAUSE_US);
        *last_slice_us = ended_us + pause_us;
        self.paused_us.fetch_add(pause_us, Relaxed);
        Some(Duration::from_micros(pause_us))
    }

    /// The sum of all pauses so far.
    pub(super) fn paused(&self) -> Duration {
        Duration::from_micros(self.paused_us.load(Relaxed))
    }
}

impl Grid {
    /// The pacer through which background work gives way.
    pub fn pacer(&self) -> &Pacer {
        &self.inner.shared.pacer
    }

    /// Whether a bulk call has to give way now. It does so only for the live requests of other clients. Those of
    /// its own client come in the same stream, so shorter slices would only delay them.
    pub fn must_give_way(&self) -> bool {
        self.is_shared() && self.pacer().has_live_requests()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pause_us(pacer: &Pacer, at_us: u64, yield_us: u64) -> Option<u64> {
        pacer.pause_after_yield(at_us - yield_us, at_us).map(|pause| pause.as_micros() as u64)
    }

    #[test]
    fn work_pauses_only_while_cores_are_scarce_and_live_requests_arrive() {
        let pacer = Pacer::new(Clock::start());
        assert_eq!(pause_us(&pacer, 1_000, 100), None);

        pacer.note_live_request(100_000);
        assert_eq!(pause_us(&pacer, 101_000, 1), None);
        assert_eq!(pause_us(&pacer, 102_000, 100), Some(SLICE_INTERVAL_US));
        assert_eq!(pause_us(&pacer, 110_000, 1), Some(SLICE_INTERVAL_US));
        assert_eq!(pause_us(&pacer, 100_000 + PAUSES_FOR_US, 100), None);
        assert_eq!(pacer.paused(), Duration::from_micros(2 * SLICE_INTERVAL_US));
    }

    #[test]
    fn concurrent_work_shares_the_slices_but_waits_for_a_bounded_time() {
        let pacer = Pacer::new(Clock::start());
        pacer.note_live_request(0);
        for waiting in 1..20 {
            assert_eq!(pause_us(&pacer, 1_000, 100), Some((waiting * SLICE_INTERVAL_US).min(MAX_PAUSE_US)));
        }
    }
}
