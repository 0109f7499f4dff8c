//! Routes replies: to the outbox of a connection, or to the caller of a single operation.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
};

use parking_lot::{Mutex, RwLock};
use tokio::sync::oneshot;

use embergrid_base::types::{Error, Result};
use embergrid_core::partition::{Origin, Outcome};

/// The answer to one operation.
#[derive(Debug)]
pub struct Reply {
    /// The caller's tag for the operation.
    pub tag: u64,
    /// The operation's result.
    pub answer: Result<Outcome>,
}

/// The connection number reserved for single calls.
const CALLS: u32 = 0;

/// The pending replies of one connection, consumed by one task.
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

    /// Takes all pending replies, or waits for the first.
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
    calls: Mutex<HashMap<u64, oneshot::Sender<Result<Outcome>>>>,
    next_call: AtomicU64,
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

    /// Registers a single call.
    pub(super) fn call(&self) -> (Origin, oneshot::Receiver<Result<Outcome>>) {
        let tag = self.next_call.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        self.calls.lock().insert(tag, sender);
        (Origin { connection: CALLS, tag }, receiver)
    }

    /// Unregisters a single call whose caller has gone away.
    pub(super) fn hang_up(&self, origin: Origin) {
        self.calls.lock().remove(&origin.tag);
    }

    /// Delivers answers that did not come from this node's workers.
    pub(super) fn answer(&self, answers: impl IntoIterator<Item = (Origin, Result<Outcome>)>) {
        let mut deliveries = Deliveries::default();
        answers.into_iter().for_each(|(origin, answer)| deliveries.push(self, origin, answer));
        deliveries.flush(self);
    }

    fn answer_call(&self, tag: u64, answer: Result<Outcome>) {
        if let Some(caller) = self.calls.lock().remove(&tag) {
            // The caller may have gone away meanwhile.
            let _ = caller.send(answer);
        }
    }

    fn deliver(&self, connection: u32, replies: &mut Vec<Reply>) {
        match self.outboxes.read().get(&connection) {
            Some(outbox) => outbox.deliver(replies),
            None => replies.clear(),
        }
    }
}

/// Awaits the result of a single call.
pub(super) async fn answered(answer: oneshot::Receiver<Result<Outcome>>) -> Result<Outcome> {
    answer.await.unwrap_or_else(|_| Err(Error::shutting_down()))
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
    pub(super) fn push(&mut self, connections: &Connections, origin: Origin, answer: Result<Outcome>) {
        if origin.connection == CALLS {
            return connections.answer_call(origin.tag, answer);
        }
        if origin.connection != self.connection {
            self.flush(connections);
            self.connection = origin.connection;
        }
        self.run.push(Reply { tag: origin.tag, answer });
    }

    /// Delivers the buffered replies.
    pub(super) fn flush(&mut self, connections: &Connections) {
        if !self.run.is_empty() {
            connections.deliver(self.connection, &mut self.run);
        }
    }
}
