//! Time slices for the clients of one thread.
//!
//! tokio runs ready tasks in order, so every step of a task would wait until every busy request has been
//! polled. The thread also runs a worker and its replication, so enough requests would then cause a
//! failover. So clients run through a [`Gate`], which closes when they have together used a slice. The thread
//! then runs everything else, and lets them continue in [fair](FairQueue) order.

use std::{
    mem::replace,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::{Context, Poll, ready},
};

use embergrid_node::{
    budget::Tenant,
    runtime::{Clock, requeue},
};
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::task::yield_now;

use super::fair_queue::{FairQueue, Flow};

/// The length of a slice, in microseconds. A poll that takes longer is not interrupted.
const SLICE_US: u64 = 2_000;
/// The number of yields between two slices. The thread needs one each to poll its sockets, read their
/// messages, and run the workers.
const YIELDS: usize = 3;

/// The scheduler of one thread.
#[derive(Debug, Default)]
pub(super) struct Scheduler {
    state: Mutex<State>,
    connections: AtomicUsize,
}

#[derive(Debug, Default)]
struct State {
    /// The used part of the current slice.
    spent_us: u64,
    queue: FairQueue<Arc<Waiter>>,
    is_dispatching: bool,
}

#[derive(Debug, Default)]
struct Waiter {
    is_chosen: AtomicBool,
    waker: AtomicWaker,
}

impl Scheduler {
    /// The number of open connections.
    pub(super) fn connections(&self) -> usize {
        self.connections.load(Relaxed)
    }

    /// Wakes the waiters one at a time, until none is left.
    async fn dispatch(self: Arc<Self>) {
        loop {
            if self.state.lock().spent_us >= SLICE_US {
                for _ in 0..YIELDS {
                    yield_now().await;
                }
                self.state.lock().spent_us = 0;
            }

            let Some(waiter) = self.next_waiter() else { return };
            waiter.is_chosen.store(true, SeqCst);
            waiter.waker.wake();
            requeue().await;
        }
    }

    fn next_waiter(&self) -> Option<Arc<Waiter>> {
        let mut state = self.state.lock();
        let next = state.queue.pop();
        state.is_dispatching = next.is_some();
        next
    }
}

/// A connection's share of its thread.
#[derive(Debug)]
pub(super) struct TimeShare {
    scheduler: Arc<Scheduler>,
    flow: Mutex<Flow>,
    clock: Clock,
}

impl TimeShare {
    pub(super) fn new(scheduler: Arc<Scheduler>) -> Arc<Self> {
        scheduler.connections.fetch_add(1, Relaxed);
        Arc::new(TimeShare {
            scheduler,
            flow: Mutex::new(Flow::new(Tenant::ANONYMOUS)),
            clock: Clock::start(),
        })
    }

    /// Charges the connection's time to this user from now on.
    pub(super) fn assign(&self, tenant: Tenant) {
        self.flow.lock().tenant = tenant;
    }
}

impl Drop for TimeShare {
    fn drop(&mut self) {
        self.scheduler.connections.fetch_sub(1, Relaxed);
    }
}

/// The point at which one task of a connection waits until it may run.
#[derive(Debug)]
pub(crate) struct Gate {
    share: Arc<TimeShare>,
    waiter: Option<Arc<Waiter>>,
}

impl Gate {
    pub(super) fn new(share: Arc<TimeShare>) -> Self {
        Gate { share, waiter: None }
    }

    /// Calls `poll` if the connection may run now, and charges its time.
    pub(crate) fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        ready!(self.poll_slice(cx));
        self.run(|| poll(cx))
    }

    /// Calls `poll` at once, even if the slice is used up, and charges its time.
    pub(crate) fn run<T>(&self, poll: impl FnOnce() -> T) -> T {
        let since_us = self.share.clock.mono_us();
        let polled = poll();
        self.charge(self.share.clock.mono_us() - since_us);
        polled
    }

    /// Ready while the slice lasts, or once this task is chosen.
    pub(super) fn poll_slice(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(waiter) = self.waiter.take().or_else(|| self.enqueue()) else { return Poll::Ready(()) };
        // Register first, so that a wake-up between the check and the return is not lost.
        waiter.waker.register(cx.waker());
        if waiter.is_chosen.load(SeqCst) {
            return Poll::Ready(());
        }
        self.waiter = Some(waiter);
        Poll::Pending
    }

    /// Joins the queue if the slice is used up.
    fn enqueue(&self) -> Option<Arc<Waiter>> {
        let mut state = self.share.scheduler.state.lock();
        if state.spent_us < SLICE_US {
            return None;
        }

        let waiter = Arc::<Waiter>::default();
        state.queue.push(&self.share.flow.lock(), waiter.clone());
        if !replace(&mut state.is_dispatching, true) {
            tokio::spawn(self.share.scheduler.clone().dispatch());
        }
        Some(waiter)
    }

    pub(super) fn charge(&self, took_us: u64) {
        let mut state = self.share.scheduler.state.lock();
        state.spent_us += took_us;
        state.queue.charge(&mut self.share.flow.lock(), took_us);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test]
    async fn other_tasks_wait_for_one_slice_however_many_clients_are_busy() {
        let scheduler = Arc::<Scheduler>::default();
        let slices = Arc::new(AtomicUsize::new(0));
        for _ in 0..200 {
            let mut gate = Gate::new(TimeShare::new(scheduler.clone()));
            let slices = slices.clone();
            tokio::spawn(async move {
                for _ in 0..3 {
                    poll_fn(|cx| gate.poll_slice(cx)).await;
                    gate.charge(SLICE_US);
                    slices.fetch_add(1, Relaxed);
                }
            });
        }
        while scheduler.connections() > 0 {
            let before = slices.load(Relaxed);
            yield_now().await;
            assert!(slices.load(Relaxed) <= before + 1);
        }
        assert_eq!(slices.load(Relaxed), 600);
    }

    #[tokio::test]
    async fn a_waiter_that_stops_polling_blocks_no_other() {
        let share = TimeShare::new(Arc::default());
        let mut stalled = Gate::new(share.clone());
        stalled.charge(SLICE_US);
        assert!(stalled.poll_slice(&mut Context::from_waker(std::task::Waker::noop())).is_pending());
        let mut other = Gate::new(share);
        assert_eq!(poll_fn(|cx| other.poll(cx, |_| Poll::Ready(7))).await, 7);
    }
}
