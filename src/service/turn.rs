//! Cooperative scheduling: a session or the trial of a schema works for about a millisecond (one turn), then yields to the
//! other tasks of its thread.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::{JoinHandle, yield_now},
};

use embergrid_core::expr::{StepBudget, TURN_STEPS};

thread_local! {
    /// Held by the scan that is running on this thread, so that other tasks wait for only one scan at a time.
    static AT_WORK: Arc<Semaphore> = Arc::new(Semaphore::new(1));
}

/// A stream's pause between two turns. It lasts until the thread has polled its sockets and run its other
/// tasks. A single `Pending` is not enough: tonic then flushes its buffer and polls again immediately.
#[derive(Debug, Default)]
pub(super) struct Pause(Option<JoinHandle<()>>);

impl Pause {
    /// Starts a pause, or polls the current one.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let pause = self.0.get_or_insert_with(|| tokio::spawn(yield_now()));
        Pin::new(pause).poll(cx).map(|_| self.0 = None)
    }
}

/// The turns of a scan.
#[derive(Debug)]
pub(super) struct Turns {
    /// The remaining budget of the current turn.
    steps: StepBudget,
    /// `None` between turns.
    permit: Option<OwnedSemaphorePermit>,
}

impl Turns {
    /// Begins the first turn.
    pub(super) async fn begin() -> Self {
        let mut turns = Turns { steps: StepBudget::new(0), permit: None };
        turns.next().await;
        turns
    }

    /// Records work done. If that exhausts the turn, waits for the next one; the scan may be dropped while it waits.
    pub(super) async fn spend(&mut self, steps: u64) {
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
        let (mut pause, other) = (Pause::default(), tokio::spawn(async {}));
        let mut cx = Context::from_waker(std::task::Waker::noop());
        assert!((0..3).all(|_| pause.poll(&mut cx).is_pending()));
        std::future::poll_fn(|cx| pause.poll(cx)).await;
        assert!(other.is_finished());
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
