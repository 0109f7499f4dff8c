//! Cooperative scheduling: long work runs for a millisecond or two (one time slice), then yields to the other
//! tasks of its thread. Such work is a session, the stream of an SDK's operations, or a scan that tries a new
//! schema on stored rows.
//!
//! Tokio never preempts a task, so long work would otherwise delay all connections of the thread.
//! [`SessionSlices`] measures its slices by the clock, and [`TimeSlices`] by counting *steps*, units of work
//! of about a nanosecond.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use embergrid_definitions::expr::{SLICE_STEPS, StepBudget};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::{JoinHandle, yield_now},
    time::sleep,
};

thread_local! {
    /// Held by the scan that is running on this thread, so that other tasks wait for only one scan at a time.
    static AT_WORK: Arc<Semaphore> = Arc::new(Semaphore::new(1));
}

/// A stream's pause between two time slices. It lasts until the thread has polled its sockets and run its
/// other tasks. A single `Pending` is not enough: tonic then flushes its buffer and polls again immediately.
#[derive(Debug, Default)]
struct Pause(Option<JoinHandle<()>>);

impl Pause {
    /// Polls the current pause, or starts one that lasts for at least `duration`, if that returns any.
    fn poll(&mut self, cx: &mut Context<'_>, duration: impl FnOnce() -> Option<Duration>) -> Poll<()> {
        let pause = self.0.get_or_insert_with(|| match duration() {
            Some(duration) => tokio::spawn(sleep(duration)),
            None => tokio::spawn(yield_now()),
        });
        Pin::new(pause).poll(cx).map(|_| self.0 = None)
    }
}

/// The time slices of a session. It executes its operations in batches, whose time is known only afterwards,
/// so each batch is sized by the speed of the one before. Work is counted in bytes of parsed update text, or
/// their equivalent.
#[derive(Debug)]
pub(crate) struct SessionSlices {
    batch_work: u64,
    /// The time that the batches of this slice have taken.
    spent_us: u64,
    /// Whether the present frame is background work, which gives way to the live requests of other clients.
    gives_way: bool,
    pause: Pause,
}

impl SessionSlices {
    /// The time after which a session pauses.
    const SLICE_US: u64 = 1_000;
    /// The time that a batch should take. With shorter ones, replication sends more and smaller frames.
    const BATCH_US: u64 = 2_000;
    /// The time that a batch should take while the session gives way. Such a batch is a slice of its own.
    const SHORT_BATCH_US: u64 = 250;
    /// The least work of a full batch. The time of a smaller one is mostly overhead, and tells no speed.
    const MIN_WORK: u64 = 256;
    /// The most work of a batch, since the next operations may be much slower than the last.
    const MAX_WORK: u64 = 4 << 10;

    pub(crate) fn new() -> Self {
        SessionSlices { batch_work: Self::MAX_WORK, spent_us: 0, gives_way: false, pause: Pause::default() }
    }

    /// Sets whether the next batches give way to the live requests of other clients.
    pub(crate) fn set_gives_way(&mut self, gives_way: bool) {
        self.gives_way = gives_way;
    }

    /// The work at which the next batch is full, if it may take `slack` times as long as usual.
    pub(crate) fn batch_work(&self, slack: u64) -> u64 {
        if self.gives_way {
            return (self.batch_work * Self::SHORT_BATCH_US / Self::BATCH_US).max(Self::MIN_WORK);
        }
        (self.batch_work * slack).min(Self::MAX_WORK)
    }

    /// Records a batch that was executed.
    pub(crate) fn record(&mut self, work: u64, took_us: u64) {
        self.spent_us += took_us;
        if work >= Self::MIN_WORK {
            self.batch_work = (work * Self::BATCH_US / took_us.max(1)).clamp(Self::MIN_WORK, Self::MAX_WORK);
        }
    }

    /// Ends the slice without a pause, because the session waits for its socket anyway.
    pub(crate) fn end(&mut self) {
        self.spent_us = 0;
    }

    /// Waits for the next slice, if this one is used up. A session that gives way then calls `offer_core`, and
    /// pauses for the time that it returns.
    pub(crate) fn poll_slice(
        &mut self,
        cx: &mut Context<'_>,
        offer_core: impl FnOnce() -> Option<Duration>,
    ) -> Poll<()> {
        let is_used_up = if self.gives_way { self.spent_us > 0 } else { self.spent_us >= Self::SLICE_US };
        if !is_used_up {
            return Poll::Ready(());
        }

        let duration = || if self.gives_way { offer_core() } else { None };
        self.pause.poll(cx, duration).map(|()| self.spent_us = 0)
    }
}

/// The time slices of a scan.
#[derive(Debug)]
pub(crate) struct TimeSlices {
    /// The remaining budget of the current slice.
    steps: StepBudget,
    /// The thread's [`AT_WORK`] permit; `None` between slices.
    permit: Option<OwnedSemaphorePermit>,
}

impl TimeSlices {
    /// Begins the first slice.
    pub(crate) async fn begin() -> Self {
        let mut slices = TimeSlices { steps: StepBudget::new(0), permit: None };
        slices.next().await;
        slices
    }

    /// Records work done. If that exhausts the slice, waits for the next one; the scan may be dropped while
    /// it waits.
    pub(crate) async fn spend(&mut self, steps: u64) {
        self.steps.spend(steps);
        if self.steps.is_exhausted() {
            self.next().await;
        }
    }

    async fn next(&mut self) {
        self.permit = None;
        // The semaphore is never closed.
        self.permit = AT_WORK.with(Arc::clone).acquire_owned().await.ok();

        // Yield after acquiring the permit: otherwise this scan would run directly after the previous one.
        yield_now().await;
        self.steps = StepBudget::new(SLICE_STEPS);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use super::*;

    #[tokio::test]
    async fn a_pause_outlasts_polls_until_the_other_tasks_have_run() {
        let mut pause = Pause::default();
        let other = tokio::spawn(async {});
        let mut cx = Context::from_waker(std::task::Waker::noop());
        assert!((0..3).all(|_| pause.poll(&mut cx, || None).is_pending()));
        std::future::poll_fn(|cx| pause.poll(cx, || None)).await;
        assert!(other.is_finished());
    }

    #[test]
    fn a_batch_is_sized_by_the_speed_of_the_last_full_one() {
        let mut slices = SessionSlices::new();
        let batches = [(4_096, 8_000), (4, 5_000), (1_024, 1_000), (2_048, 0), (4_096, 1_000_000)];
        let sizes = batches.map(|(work, took_us)| {
            slices.record(work, took_us);
            slices.batch_work(1)
        });
        assert_eq!(sizes, [1_024, 1_024, 2_048, SessionSlices::MAX_WORK, SessionSlices::MIN_WORK]);
    }

    #[tokio::test]
    async fn a_session_pauses_when_its_batches_add_up_to_a_slice() {
        let mut slices = SessionSlices::new();
        let mut cx = Context::from_waker(std::task::Waker::noop());
        slices.record(4, SessionSlices::SLICE_US);
        slices.end();
        for _ in 0..2 {
            assert!(slices.poll_slice(&mut cx, || None).is_ready());
            slices.record(4, SessionSlices::SLICE_US / 2);
        }
        assert!(slices.poll_slice(&mut cx, || None).is_pending());
        std::future::poll_fn(|cx| slices.poll_slice(cx, || None)).await;
        assert!(slices.poll_slice(&mut cx, || None).is_ready());
    }

    #[tokio::test]
    async fn a_session_that_gives_way_has_short_batches_and_offers_its_core_after_each() {
        let mut slices = SessionSlices::new();
        slices.set_gives_way(true);
        assert_eq!(slices.batch_work(1), SessionSlices::MAX_WORK / 8);

        let mut offers = 0;
        for _ in 0..3 {
            slices.record(4, 1);
            std::future::poll_fn(|cx| {
                slices.poll_slice(cx, || {
                    offers += 1;
                    None
                })
            })
            .await;
        }
        assert_eq!(offers, 3);
    }

    #[tokio::test]
    async fn other_tasks_never_wait_for_many_scans() {
        let scanned = Arc::new(AtomicUsize::new(0));
        let scan = |scanned: Arc<AtomicUsize>| async move {
            let mut slices = TimeSlices::begin().await;
            for _ in 0..5 {
                scanned.fetch_add(1, Relaxed);
                slices.spend(SLICE_STEPS / 2).await;
                slices.spend(SLICE_STEPS / 2).await;
            }
        };
        let scans: Vec<_> = (0..20).map(|_| tokio::spawn(scan(scanned.clone()))).collect();
        let mut seen = 0;
        while scans.iter().any(|scan| !scan.is_finished()) {
            yield_now().await;
            let before = std::mem::replace(&mut seen, scanned.load(Relaxed));
            assert!(seen - before <= 2, "{} time slices at a time", seen - before);
        }
        assert_eq!(scanned.load(Relaxed), 100);
    }
}
