//! Cooperative scheduling: a session or the trial of a schema works for a millisecond or two (one time
//! slice), then yields to the other tasks of its thread.
//!
//! Tokio never preempts a task, so long work would otherwise delay all connections of the thread.
//! [`SessionTurns`] measures its slices by the clock, and [`Turns`] by counting steps of work.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use embergrid_definitions::expr::{StepBudget, TURN_STEPS};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::{JoinHandle, yield_now},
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
    /// Starts a pause, or polls the current one.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let pause = self.0.get_or_insert_with(|| tokio::spawn(yield_now()));
        Pin::new(pause).poll(cx).map(|_| self.0 = None)
    }
}

/// The time slices of a session. It executes its operations in batches, whose time is known only afterwards,
/// so each batch is sized by the speed of the one before. Work is counted in bytes of parsed update text, or
/// their equivalent.
#[derive(Debug)]
pub(crate) struct SessionTurns {
    batch_work: u64,
    /// The time that the batches of this slice have taken.
    spent_us: u64,
    pause: Pause,
}

impl SessionTurns {
    /// The time after which a session pauses.
    const TURN_US: u64 = 1_000;
    /// The time that a batch should take. With shorter ones, replication sends more and smaller frames.
    const BATCH_US: u64 = 2_000;
    /// The least work of a full batch. The time of a smaller one is mostly overhead, and tells no speed.
    const MIN_WORK: u64 = 256;
    /// The most work of a batch, since the next operations may be much slower than the last.
    const MAX_WORK: u64 = 4 << 10;

    pub(crate) fn new() -> Self {
        SessionTurns { batch_work: Self::MAX_WORK, spent_us: 0, pause: Pause::default() }
    }

    /// The work at which the next batch is full, if it may take `slack` times as long as usual.
    pub(crate) fn batch_work(&self, slack: u64) -> u64 {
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

    /// Waits for the next slice, if this one is used up.
    pub(crate) fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.spent_us < Self::TURN_US {
            return Poll::Ready(());
        }
        self.pause.poll(cx).map(|()| self.spent_us = 0)
    }
}

/// The time slices of a scan.
#[derive(Debug)]
pub(crate) struct Turns {
    /// The remaining budget of the current slice.
    steps: StepBudget,
    /// The thread's [`AT_WORK`] permit; `None` between slices.
    permit: Option<OwnedSemaphorePermit>,
}

impl Turns {
    /// Begins the first slice.
    pub(crate) async fn begin() -> Self {
        let mut turns = Turns { steps: StepBudget::new(0), permit: None };
        turns.next().await;
        turns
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
        self.steps = StepBudget::new(TURN_STEPS);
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
        assert!((0..3).all(|_| pause.poll(&mut cx).is_pending()));
        std::future::poll_fn(|cx| pause.poll(cx)).await;
        assert!(other.is_finished());
    }

    #[test]
    fn a_batch_is_sized_by_the_speed_of_the_last_full_one() {
        let mut turns = SessionTurns::new();
        let batches = [(4_096, 8_000), (4, 5_000), (1_024, 1_000), (2_048, 0), (4_096, 1_000_000)];
        let sizes = batches.map(|(work, took_us)| {
            turns.record(work, took_us);
            turns.batch_work(1)
        });
        assert_eq!(sizes, [1_024, 1_024, 2_048, SessionTurns::MAX_WORK, SessionTurns::MIN_WORK]);
    }

    #[tokio::test]
    async fn a_session_pauses_when_its_batches_add_up_to_a_turn() {
        let mut turns = SessionTurns::new();
        let mut cx = Context::from_waker(std::task::Waker::noop());
        turns.record(4, SessionTurns::TURN_US);
        turns.end();
        for _ in 0..2 {
            assert!(turns.poll_turn(&mut cx).is_ready());
            turns.record(4, SessionTurns::TURN_US / 2);
        }
        assert!(turns.poll_turn(&mut cx).is_pending());
        std::future::poll_fn(|cx| turns.poll_turn(cx)).await;
        assert!(turns.poll_turn(&mut cx).is_ready());
    }

    #[tokio::test]
    async fn other_tasks_never_wait_for_many_scans() {
        let scanned = Arc::new(AtomicUsize::new(0));
        let scan = |scanned: Arc<AtomicUsize>| async move {
            let mut turns = Turns::begin().await;
            for _ in 0..5 {
                scanned.fetch_add(1, Relaxed);
                turns.spend(TURN_STEPS / 2).await;
                turns.spend(TURN_STEPS / 2).await;
            }
        };
        let scans: Vec<_> = (0..20).map(|_| tokio::spawn(scan(scanned.clone()))).collect();
        let mut seen = 0;
        while scans.iter().any(|scan| !scan.is_finished()) {
            yield_now().await;
            let before = std::mem::replace(&mut seen, scanned.load(Relaxed));
            assert!(seen - before <= 2, "{} turns at a time", seen - before);
        }
        assert_eq!(scanned.load(Relaxed), 100);
    }
}
