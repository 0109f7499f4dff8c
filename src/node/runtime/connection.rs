//! A client's connection to the workers of a node.
//!
//! A server submits a client's operations here in batches. Each batch is split by worker, since a worker owns
//! a fixed set of partitions. The replies collect in the connection's outbox, which the server polls.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use embergrid_core::{partition::Request, worker::Input};
use embergrid_types::PartitionId;

use super::{
    driver::Message,
    grid::Grid,
    replies::{Outbox, Reply},
};

/// A client connection: operations are submitted in batches, and replies arrive in any order.
pub struct Connection {
    grid: Grid,
    /// Identifies this connection in the reply address of its requests.
    number: u32,
    outbox: Arc<Outbox>,
    /// The messages for each worker; empty between calls.
    sorted: Vec<Vec<Message>>,
}

impl Connection {
    pub(super) fn open(grid: Grid) -> Self {
        let (number, outbox) = grid.inner.shared.connections.open();
        let sorted = (0..grid.workers()).map(|_| Vec::new()).collect();
        Connection { grid, number, outbox, sorted }
    }

    /// Hands operations to the workers of their partitions, leaving the vector empty. `reply_to.tag` comes
    /// back with the answer; `reply_to.connection` is filled in here.
    ///
    /// The operations are scored and replicated together with those that other connections submit at the same
    /// time (group commit).
    pub fn submit(&mut self, requests: &mut Vec<(PartitionId, Box<Request>)>) {
        let shared = &self.grid.inner.shared;
        for (partition, mut request) in requests.drain(..) {
            request.reply_to.connection = self.number;
            self.sorted[shared.worker_of(partition)].push(Input::Request(partition, request).into());
        }
        shared.workers().post_all(&mut self.sorted);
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
