//! Throttling of long batches of writes at a congested node (protocol rule 12).
//!
//! A client that loads many rows can fill the queues of the workers or of the scoring threads, so that the
//! writes of other clients miss their deadlines. While such a queue is congested, a batch that counts as
//! long ([`Throttle::is_long`]) therefore waits in a [`Line`] for a [`Permit`]. Such batches then queue
//! in their own connections, where the deadlines for their scores do not run yet, and not in front of the
//! writes of other clients. A line admits one batch at a time, alternates between users, and bounds every
//! wait.
//!
//! A batch is an HTTP or gRPC request, or a *frame*: one message of a session, the long-lived stream of an
//! SDK.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use embergrid_api::resource::binding::Mode;
use embergrid_core::partition::MapView;
use embergrid_node::{
    budget::Tenant,
    runtime::{Grid, Queue},
};
use parking_lot::Mutex;
use tokio::{
    sync::{Mutex as FifoLock, Semaphore, oneshot},
    time::timeout,
};

/// Longer frames and requests count as having this many operations. So those of at least half this length are
/// always long batches.
pub(crate) const MAX_COUNTED_LEN: usize = 32;
/// A single write never waits.
pub(crate) const MIN_THROTTLED_LEN: usize = 2;
/// The moving average of lengths gives a new length the weight `1 / AVERAGED_LENS`.
const AVERAGED_LENS: usize = 16;
/// With this many operations in flight, all further writes of a session count as a long batch.
const MANY_IN_FLIGHT: usize = 64;
/// The longest wait at the head of a line. It is bounded because the congestion may come from writes that are
/// not throttled, and so may never end.
const MAX_HEAD_WAIT: Duration = Duration::from_millis(100);
/// The longest wait in all, however long the line is: the deadlines of operations run meanwhile.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// The longest time for which the line waits until an admitted batch is submitted. That may never happen,
/// because a session whose client does not read is not polled.
const MAX_SUBMIT_WAIT: Duration = Duration::from_millis(20);

/// The most forwarded batches that wait. Each holds one of the 256 calls that a peer may make at a time,
/// which Raft needs too.
const MAX_FORWARDED: usize = 192;

/// The length by which a session's writes are judged if it has many operations in flight, and otherwise
/// `None`. Many short frames load a node as much as one long frame, so they count together.
#[inline]
pub(crate) fn in_flight_len(in_flight: usize) -> Option<usize> {
    if in_flight >= MANY_IN_FLIGHT { Some(in_flight) } else { None }
}

/// The admission of long batches to a node.
#[derive(Debug)]
pub(crate) struct Throttle {
    workers: Line,
    score_pool: Line,
    /// The moving average of lengths during congestion, times [`AVERAGED_LENS`]. A lost update does no harm.
    len_sum: AtomicUsize,
    /// The places in the lines for forwarded batches.
    pub(crate) forwarded: Semaphore,
}

impl Default for Throttle {
    fn default() -> Self {
        Throttle {
            workers: Line::default(),
            score_pool: Line::default(),
            len_sum: AtomicUsize::new(AVERAGED_LENS * MAX_COUNTED_LEN),
            forwarded: Semaphore::new(MAX_FORWARDED),
        }
    }
}

/// The permission to submit one batch. Dropping it admits the next.
pub(crate) type Permit = oneshot::Sender<()>;
/// A place in a line, which is given up when this is dropped. It fails only during shutdown.
pub(crate) type AwaitedPermit = oneshot::Receiver<Permit>;

impl Throttle {
    /// Records a frame or request of `len` operations during congestion. It counts as long if it is at least
    /// half as long as those before it: a fixed threshold would let a flood of slightly shorter ones pass.
    pub(crate) fn is_long(&self, len: usize) -> bool {
        if len < MIN_THROTTLED_LEN {
            return false;
        }

        let len = len.min(MAX_COUNTED_LEN);
        let sum = self.len_sum.load(Relaxed);
        self.len_sum.store(sum - sum / AVERAGED_LENS + len, Relaxed);
        2 * len >= sum / AVERAGED_LENS
    }

    /// Waits until a batch of `writes` writes to a map may be submitted. Returns `None` at once unless they
    /// are a long batch and a queue on their way is congested.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        grid: &Grid,
        map: &MapView,
        tenant: Tenant,
        writes: usize,
    ) -> Option<Permit> {
        if writes < MIN_THROTTLED_LEN {
            return None;
        }

        let queue = grid.congested().filter(|queue| passes(map, *queue) && self.is_long(writes))?;
        self.join(grid, queue, tenant).await.ok()
    }

    /// Joins the line for a congested queue. A task keeps the place, so that the line moves even if the
    /// caller is not polled.
    pub(crate) fn join(self: &Arc<Self>, grid: &Grid, queue: Queue, tenant: Tenant) -> AwaitedPermit {
        let throttle = self.clone();
        let grid = grid.clone();
        let (admit, awaited) = oneshot::channel();
        tokio::spawn(async move {
            let (line, name) = match queue {
                Queue::Workers => (&throttle.workers, "workers"),
                Queue::ScorePool => (&throttle.score_pool, "score_pool"),
            };
            grid.metrics().throttled_batches(name).add(1);
            line.admit(tenant, grid.decongested(queue), admit).await;
        });

        awaited
    }
}

/// Whether the writes to a map pass through a queue. All go through the workers, but only those that wait for
/// a model's score go through the score pool.
pub(crate) fn passes(map: &MapView, queue: Queue) -> bool {
    queue == Queue::Workers || map.bindings.iter().any(|binding| binding.mode == Mode::Sync)
}

/// Round robin on two levels: a batch waits behind the others of its user, then behind one of each other
/// user.
#[derive(Debug, Default)]
struct Line {
    users: Mutex<BTreeMap<Tenant, Weak<FifoLock<()>>>>,
    head: FifoLock<()>,
}

impl Line {
    /// Sends a permit through `admit` once the batch is at the head of the line and the congestion is
    /// `relieved`, or it has waited too long. The batch keeps the head until it drops the permit, or for
    /// [`MAX_SUBMIT_WAIT`].
    async fn admit(
        &self,
        tenant: Tenant,
        relieved: impl Future<Output = ()>,
        mut admit: oneshot::Sender<Permit>,
    ) {
        let waiting = async {
            let locks = (self.of_user(tenant).lock_owned().await, self.head.lock().await);
            let _ = timeout(MAX_HEAD_WAIT, relieved).await;
            locks
        };
        let _locks = tokio::select! {
            locks = timeout(MAX_WAIT, waiting) => locks,
            () = admit.closed() => return,
        };

        let (permit, submitted) = oneshot::channel();
        if admit.send(permit).is_ok() {
            let _ = timeout(MAX_SUBMIT_WAIT, submitted).await;
        }
    }

    fn of_user(&self, tenant: Tenant) -> Arc<FifoLock<()>> {
        let mut users = self.users.lock();
        users.retain(|_, line| line.strong_count() > 0);
        let line = users.get(&tenant).and_then(Weak::upgrade).unwrap_or_default();
        users.insert(tenant, Arc::downgrade(&line));
        line
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn users_take_turns_even_if_no_batch_is_submitted() {
        let line = &Line::default();
        let order = &Mutex::new(Vec::new());
        let batches = ["a1", "a2", "a3", "b1", "b2"].map(|name| async move {
            let (admit, _never_polled) = oneshot::channel();
            line.admit(Tenant::of(&&name[..1]), async { order.lock().push(name) }, admit).await;
        });
        let head = line.head.lock().await;
        tokio::join!(join_all(batches), async { drop(head) });
        assert_eq!(*order.lock(), ["a1", "b1", "a2", "b2", "a3"]);
    }

    #[test]
    fn a_flood_of_any_length_is_long_and_much_shorter_frames_beside_it_are_not() {
        let throttle = Throttle::default();
        for (flood, beside) in [(15, 6), (2, 1), (64, 14)] {
            (0..100).for_each(|_| _ = throttle.is_long(flood));
            assert_eq!([flood, beside, 16].map(|len| throttle.is_long(len)), [true, false, true], "{flood}");
        }
    }

    #[tokio::test]
    async fn a_congestion_that_never_ends_still_admits_batches() {
        let (admit, permit) = oneshot::channel();
        Line::default().admit(Tenant::ANONYMOUS, pending(), admit).await;
        assert!(permit.await.is_ok());
    }
}
