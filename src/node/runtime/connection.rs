//! A client's connection to the workers of a node.
//!
//! A server submits a client's operations here in batches. Each batch is split by worker, since a worker owns
//! a fixed set of partitions. Normally the submitting thread then runs the workers itself, which saves a
//! wake-up. The replies collect in the connection's outbox, which the server polls.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use embergrid_core::{partition::Request, worker::Input};
use embergrid_types::PartitionId;
use tokio::runtime::Handle;

use super::{
    driver::Message,
    grid::Grid,
    replies::{Outbox, Reply},
};

/// Minimum number of writes for one worker that is worth the wake-up of another thread.
const PARALLEL_SHARE: usize = 64;
/// On the thread that carries the traffic between nodes, writes are deferred while fewer than this many wait.
/// The worker then handles them in one batch with the peer messages that arrived at the same time, and their
/// output shares packets. A batch of only one write is never deferred, since it suggests an idle node.
const MAX_DEFERRED: usize = 64;

/// A client connection: operations are submitted in batches, and replies arrive in any order.
pub struct Connection {
    grid: Grid,
    /// Identifies this connection in the reply address of its requests.
    number: u32,
    is_on_peer_thread: bool,
    outbox: Arc<Outbox>,
    /// The messages for each worker; empty between calls.
    sorted: Vec<Vec<Message>>,
}

impl Connection {
    pub(super) fn open(grid: Grid) -> Self {
        let (number, outbox) = grid.inner.shared.connections.open();
        let sorted = (0..grid.workers()).map(|_| Vec::new()).collect();
        let here = Handle::try_current().ok().map(|runtime| runtime.id());
        let is_on_peer_thread =
            grid.inner.shared.peer_thread().is_some_and(|runtime| Some(runtime.id()) == here);
        Connection { grid, number, is_on_peer_thread, outbox, sorted }
    }

    /// Hands operations to the workers of their partitions, leaving the vector empty. `reply_to.tag` comes
    /// back with the answer; `reply_to.connection` is filled in here.
    pub fn submit(&mut self, requests: &mut Vec<(PartitionId, Box<Request>)>) {
        let may_defer = self.is_on_peer_thread && requests.len() > 1;
        self.sort(requests);
        let shared = &self.grid.inner.shared;

        // This thread runs one of the large shares, and idle threads run the others meanwhile.
        let large =
            self.sorted.iter_mut().enumerate().filter(|(_, messages)| messages.len() >= PARALLEL_SHARE);
        for (number, messages) in large.skip(1).take_while(|_| shared.pool.has_idle_thread()) {
            shared.post_on_pool(number, messages);
        }

        for (number, messages) in self.sorted.iter_mut().enumerate() {
            if let Some(worker) = shared.worker(number)
                && !messages.is_empty()
            {
                // `defer_all` only queues the messages, for the worker's background task or the next sender.
                // `post_all` also runs the worker on this thread, unless another thread is running it.
                if may_defer && worker.waiting() + messages.len() < MAX_DEFERRED {
                    worker.defer_all(messages);
                } else {
                    worker.post_all(messages);
                }
            }
        }
    }

    /// Like [`submit`](Self::submit), with group commit: the workers run after the other tasks of this thread
    /// that are ready, so that single writes of many connections are scored and replicated together.
    pub async fn submit_grouped(&mut self, requests: &mut Vec<(PartitionId, Box<Request>)>) {
        self.sort(requests);
        for (number, messages) in self.sorted.iter_mut().enumerate() {
            if let Some(worker) = self.grid.inner.shared.worker(number) {
                worker.post_grouped(messages).await;
            }
        }
    }

    /// Moves the requests into `self.sorted`, by the worker that owns their partition.
    fn sort(&mut self, requests: &mut Vec<(PartitionId, Box<Request>)>) {
        let shared = &self.grid.inner.shared;
        for (partition, mut request) in requests.drain(..) {
            request.reply_to.connection = self.number;
            self.sorted[shared.worker_of(partition)].push(Input::Request(partition, request).into());
        }
    }

    /// Appends all queued replies to `replies`. If there are none, the next one wakes the task.
    pub fn poll_replies(&self, cx: &mut Context<'_>, replies: &mut Vec<Reply>) -> Poll<()> {
        self.outbox.poll_take(cx, replies)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.grid.inner.shared.connections.close(self.number);
    }
}
