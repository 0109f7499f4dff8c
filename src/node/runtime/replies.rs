//! Routes the replies of workers to whoever submitted the operations.
//!
//! Each request carries a reply address ([`ReplyTo`]): a connection number and a tag. The replies for a
//! connection collect in its outbox, which one task polls. A single call has the reserved number [`CALLS`],
//! and its tag identifies a oneshot channel.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
};

use embergrid_core::partition::{Outcome, ReplyTo, Timeline, WorkReply};
use embergrid_types::{Error, Result};
use parking_lot::{Mutex, RwLock};
use tokio::sync::oneshot;

/// The answer to one operation.
#[derive(Debug)]
pub struct Reply {
    /// The caller's tag for the operation.
    pub tag: u64,
    /// The operation's result.
    pub answer: Result<Outcome>,
    /// The time that the operation has spent in each stage.
    pub timeline: Timeline,
}

/// The connection number reserved for single calls.
const CALLS: u32 = 0;

/// The queued replies of one connection, consumed by one task.
#[derive(Debug, Default)]
pub(super) struct Outbox(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    replies: Vec<Reply>,
    taker: Option<Waker>,
}

impl Outbox {
    fn deliver(&self, replies: &mut Vec<Reply>) {
        let mut waiting = self.0.lock();
        waiting.replies.append(replies);
        let taker = waiting.taker.take();
        drop(waiting);

        if let Some(taker) = taker {
            taker.wake();
        }
    }

    /// Takes all queued replies, or waits for the first.
    pub(super) fn poll_take(&self, cx: &mut Context<'_>, replies: &mut Vec<Reply>) -> Poll<()> {
        let mut waiting = self.0.lock();
        if waiting.replies.is_empty() {
            match &mut waiting.taker {
                Some(taker) => taker.clone_from(cx.waker()),
                none => *none = Some(cx.waker().clone()),
            }
            return Poll::Pending;
        }

        replies.append(&mut waiting.replies);
        Poll::Ready(())
    }
}

/// All connections and single calls that wait for replies.
#[derive(Debug, Default)]
pub(super) struct Connections {
    outboxes: RwLock<HashMap<u32, Arc<Outbox>>>,
    next: AtomicU32,
    /// Single operations.
    pub(super) calls: Calls<Outcome>,
    /// The batches of sources and jobs.
    pub(super) work: Calls<WorkReply>,
}

impl Connections {
    /// Opens a connection. Returns its number and its outbox.
    pub(super) fn open(&self) -> (u32, Arc<Outbox>) {
        let outbox = Arc::new(Outbox::default());
        let mut outboxes = self.outboxes.write();
        loop {
            let number = self.next.fetch_add(1, Ordering::Relaxed);
            if number != CALLS && !outboxes.contains_key(&number) {
                outboxes.insert(number, outbox.clone());
                return (number, outbox);
            }
        }
    }

    /// Closes a connection. Later replies to it are dropped.
    pub(super) fn close(&self, number: u32) {
        self.outboxes.write().remove(&number);
    }

    /// Delivers answers that did not come from this node's workers.
    pub(super) fn answer(&self, answers: impl IntoIterator<Item = (ReplyTo, Result<Outcome>)>) {
        let mut deliveries = Deliveries::default();
        for (reply_to, answer) in answers {
            deliveries.push(self, reply_to, answer, Timeline::default());
        }
        deliveries.flush(self);
    }

    fn deliver(&self, connection: u32, replies: &mut Vec<Reply>) {
        match self.outboxes.read().get(&connection) {
            Some(outbox) => outbox.deliver(replies),
            None => replies.clear(),
        }
    }
}

/// Single calls that wait for replies of one type.
#[derive(Debug, Default)]
pub(super) struct Calls<T> {
    callers: Mutex<HashMap<u64, oneshot::Sender<Result<T>>>>,
    next: AtomicU64,
}

impl<T> Calls<T> {
    /// Registers a call.
    pub(super) fn open(&self) -> CallInFlight<'_, T> {
        let tag = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        self.callers.lock().insert(tag, sender);
        CallInFlight { calls: self, reply_to: ReplyTo { connection: CALLS, tag }, answer }
    }

    pub(super) fn answer(&self, reply_to: ReplyTo, answer: Result<T>) {
        if let Some(caller) = self.callers.lock().remove(&reply_to.tag) {
            // The caller may have gone away meanwhile.
            let _ = caller.send(answer);
        }
    }
}

/// A call that awaits its result. It is unregistered on drop, in case the caller goes away before that.
pub(super) struct CallInFlight<'a, T> {
    calls: &'a Calls<T>,
    pub(super) reply_to: ReplyTo,
    answer: oneshot::Receiver<Result<T>>,
}

impl<T> CallInFlight<'_, T> {
    pub(super) async fn answer(mut self) -> Result<T> {
        (&mut self.answer).await.unwrap_or_else(|_| Err(Error::shutting_down()))
    }
}

impl<T> Drop for CallInFlight<'_, T> {
    fn drop(&mut self) {
        self.calls.callers.lock().remove(&self.reply_to.tag);
    }
}

/// Buffers the replies of one tick, so that consecutive replies to a connection lock and wake its outbox only
/// once.
#[derive(Debug, Default)]
pub(super) struct Deliveries {
    connection: u32,
    run: Vec<Reply>,
}

impl Deliveries {
    /// Adds an answer.
    pub(super) fn push(
        &mut self,
        connections: &Connections,
        reply_to: ReplyTo,
        answer: Result<Outcome>,
        timeline: Timeline,
    ) {
        if reply_to.connection == CALLS {
            return connections.calls.answer(reply_to, answer);
        }
        if reply_to.connection != self.connection {
            self.flush(connections);
            self.connection = reply_to.connection;
        }
        self.run.push(Reply { tag: reply_to.tag, answer, timeline });
    }

    /// Delivers the buffered replies.
    pub(super) fn flush(&mut self, connections: &Connections) {
        if !self.run.is_empty() {
            connections.deliver(self.connection, &mut self.run);
        }
    }
}
