//! Counts the requests of one connection without locking the connection table.
//!
//! The table keeps a queue of idle connections, from which it evicts when it is full. A request does not take
//! its connection out of that queue: it only sets a reference bit, which the table checks before it evicts.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};

/// Shared by a connection and its entry in the table.
///
/// [`end`](Self::end) writes `requests` and reads `is_queued`; [`enqueue`](Self::enqueue) does the reverse.
/// With sequential consistency one of them sees the other, so an idle connection is never missing from the
/// eviction queue.
#[derive(Debug, Default)]
pub(super) struct Activity {
    requests: AtomicU32,
    /// The reference bit: a request has begun since the connection was queued.
    is_used: AtomicBool,
    is_queued: AtomicBool,
    /// The connection is within the limit, and not one of the spare ones that are admitted for health checks.
    is_regular: AtomicBool,
}

impl Activity {
    /// Records the start of a request. Returns the number of others in flight.
    pub(super) fn begin(&self) -> u32 {
        let others = self.requests.fetch_add(1, SeqCst);
        self.is_used.store(true, SeqCst);
        others
    }

    /// Records the end of a request. Returns true if the table must queue the connection again.
    #[must_use]
    pub(super) fn end(&self) -> bool {
        self.requests.fetch_sub(1, SeqCst) == 1 && !self.is_queued.load(SeqCst)
    }

    /// Clears the reference bit. Returns true, and marks the connection as queued, if it is idle.
    pub(super) fn enqueue(&self) -> bool {
        self.is_used.store(false, SeqCst);
        self.is_queued.store(false, SeqCst);
        let is_idle = self.is_idle();
        self.is_queued.store(is_idle, SeqCst);
        is_idle
    }

    pub(super) fn is_idle(&self) -> bool {
        self.requests.load(SeqCst) == 0
    }

    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(SeqCst)
    }

    pub(super) fn is_regular(&self) -> bool {
        self.is_regular.load(SeqCst)
    }

    pub(super) fn set_regular(&self) {
        self.is_regular.store(true, SeqCst);
    }
}
