//! Congestion signals, by which the service throttles long batches of writes (protocol rule 12).
//!
//! A node is *congested* while the mailbox of a worker or the queue of the score pool is so long that further
//! writes would only wait. Long queues are good for throughput, but delay other clients. So the thresholds
//! are higher while the node has a single active client, and lower while it is *shared* by several.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use embergrid_types::SessionId;
use tokio::sync::Notify;

use super::{grid::Grid, recent::Recent, shared::Shared};

/// The factor by which batches and queues may be longer while they delay no other client.
const SOLE_CLIENT_SLACK: u64 = 4;
/// The time for which a node counts as shared after one client has followed another, in microseconds.
const SHARED_FOR_US: u64 = 100_000;
/// The node is congested if a worker's mailbox has more messages than this. With a lower threshold, the
/// worker would run dry before a session has submitted more.
const CONGESTED_MAILBOX: u64 = 256;
/// The same threshold for the score pool, in microseconds of queued work per thread.
const CONGESTED_SCORING_US: u64 = 1_000;

/// A queue in which writes wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Queue {
    /// The mailbox of any worker.
    Workers,
    /// The task queue of the score pool.
    ScorePool,
}

/// Tracks whether a node has several active clients, and when its queues shrink.
#[derive(Debug, Default)]
pub(super) struct Congestion {
    last_session: AtomicU64,
    change_of_client: Recent<SHARED_FOR_US>,
    /// Wakes the task that waits for a [`Queue`] to shrink, indexed by that queue.
    progress: [Notify; 2],
}

impl Congestion {
    /// Signals that the queues may have become shorter.
    pub(super) fn note_progress(&self) {
        self.progress.iter().for_each(Notify::notify_one);
    }

    fn note_client(&self, session: SessionId, now_us: u64) {
        // The default id stands for a client without a session.
        self.change_of_client.note_if(now_us, || {
            session == SessionId::default() || self.last_session.swap(session.0, Relaxed) != session.0
        });
    }

    fn is_shared(&self, now_us: u64) -> bool {
        self.change_of_client.is_recent(now_us)
    }
}

impl Grid {
    /// Records a client's request. Clients without a session cannot be told apart, and always count as
    /// several. `is_bulk` says whether the request is a bulk call, or a part of one.
    pub fn note_request(&self, session: SessionId, is_bulk: bool) {
        let shared = &self.inner.shared;
        let now_us = self.mono_us();
        shared.congestion.note_client(session, now_us);
        if !is_bulk {
            shared.pacer.note_live_request(now_us);
        }
    }

    /// Whether several clients have been active lately.
    pub fn is_shared(&self) -> bool {
        self.inner.shared.congestion.is_shared(self.mono_us())
    }

    /// The factor for the lengths of batches and queues: 1 while the node [is shared](Self::is_shared).
    pub fn slack(&self) -> u64 {
        if self.is_shared() { 1 } else { SOLE_CLIENT_SLACK }
    }

    /// The first queue in which further writes would wait for long.
    pub fn congested(&self) -> Option<Queue> {
        [Queue::Workers, Queue::ScorePool].into_iter().find(|queue| self.is_congested(*queue))
    }

    /// Waits until a queue is not congested. Only one task at a time may wait for each.
    pub async fn decongested(&self, queue: Queue) {
        while self.is_congested(queue) {
            self.inner.shared.congestion.progress[queue as usize].notified().await;
        }
    }

    pub(super) fn is_congested(&self, queue: Queue) -> bool {
        let shared = &*self.inner.shared;
        let Shared { pool, status, .. } = shared;
        let slack = self.slack();
        match queue {
            Queue::Workers => shared.workers().longest_mailbox() as u64 > slack * CONGESTED_MAILBOX,
            Queue::ScorePool => {
                let queued_us: u64 = status.iter().map(|worker| worker.queued_scores_us.load(Relaxed)).sum();
                pool.backlog_us() + queued_us / pool.threads() as u64 > slack * CONGESTED_SCORING_US
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_shared_while_clients_alternate_or_have_no_session() {
        let congestion = Congestion::default();
        let is_shared = [(1, 0), (1, 1), (2, 1), (1, 2), (1, 3), (0, 4), (0, 5)].map(|(session, period)| {
            congestion.note_client(SessionId(session), period * SHARED_FOR_US);
            congestion.is_shared(period * SHARED_FOR_US)
        });
        assert_eq!(is_shared, [true, false, true, true, false, true, true]);
    }
}
