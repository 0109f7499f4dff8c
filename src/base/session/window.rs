//! Self-clocking batching: on a client's link (connection) to a busy node, writes wait for the replies to the
//! previous frame, the message that carries a batch of operations.
//!
//! A node answers the writes of a frame in several parts, as their replicas acknowledge them. Callers that
//! wait for their answers then submit in as many parts, so frames get smaller with each round, and every one
//! of them costs packets to the backups too. Nagle's algorithm (RFC 896) prevents that, but adds up to a
//! round trip. So it applies only while the round trip is mostly queueing, which is detected as in TCP Vegas
//! (Brakmo, O'Malley, Peterson, SIGCOMM 1994): by comparing the average latency with the lowest of the last
//! seconds. Network distance and the syncing of disks raise both alike, so they do not make a node seem busy.

/// A node counts as busy while writes take, on average, so many times as long as the fastest one did. With
/// group commit, a write on an idle node waits for up to two syncs.
const BUSY_FACTOR: u64 = 3;
/// The lowest latency is taken over the last one or two periods of this length, in microseconds. Older
/// samples are forgotten, because the true minimum rises when a route changes, or a partition gets a backup.
const PERIOD_US: u64 = 1_000_000;
/// A frame with fewer operations holds nothing back: few callers would gain little, and wait for each other.
const SMALL_FRAME: usize = 4;
/// So many operations are worth a frame of their own.
const FULL_FRAME: usize = 32;
/// The longest time for which a frame holds back the next one, in microseconds: a reply may take any time.
const MAX_HOLD_US: u64 = 2_000;

/// Decides how long the queued operations of a link wait for more.
#[derive(Debug)]
pub(super) struct Window {
    /// When the last frame was sent.
    sent_us: u64,
    /// Replies to the last frame that are awaited before the next is sent.
    awaited: usize,
    /// The lowest latency of a write in the previous period, and in this one. If other writes are slower by
    /// nature, the node counts as busy.
    fastest_us: [u64; 2],
    /// When this period ends.
    period_end_us: u64,
    /// The moving average of the latency of writes, with the weight 1/8 (RFC 6298).
    smoothed_us: u64,
}

impl Window {
    /// The window of a new stream.
    pub(super) fn new() -> Self {
        Window { sent_us: 0, awaited: 0, fastest_us: [u64::MAX; 2], period_end_us: 0, smoothed_us: 0 }
    }

    /// Records that a frame with this number of operations was sent.
    pub(super) fn note_frame(&mut self, operations: usize, now_us: u64) {
        self.sent_us = now_us;
        self.awaited = if operations < SMALL_FRAME { 0 } else { operations };
    }

    /// Records the reply to an operation that was sent at `sent_us`.
    pub(super) fn note_reply(&mut self, sent_us: u64) {
        if sent_us == self.sent_us {
            self.awaited = self.awaited.saturating_sub(1);
        }
    }

    /// Records the latency of a write that has succeeded.
    pub(super) fn note_latency(&mut self, latency_us: u64, now_us: u64) {
        let [previous_us, current_us] = &mut self.fastest_us;
        if now_us >= self.period_end_us {
            *previous_us = std::mem::replace(current_us, u64::MAX);
            self.period_end_us = now_us + PERIOD_US;
        }

        *current_us = latency_us.min(*current_us);
        self.smoothed_us = self.smoothed_us - self.smoothed_us / 8 + latency_us / 8;
    }

    /// Lets the next frame leave at once.
    pub(super) fn open(&mut self) {
        self.awaited = 0;
    }

    /// The time until which `queued` operations wait, unless replies come first. None if they need not wait.
    pub(super) fn held_until_us(&self, queued: usize) -> Option<u64> {
        let [previous_us, current_us] = self.fastest_us;
        let is_busy = self.smoothed_us > previous_us.min(current_us).saturating_mul(BUSY_FACTOR);
        (is_busy && self.awaited > 0 && queued < FULL_FRAME).then(|| self.sent_us + MAX_HOLD_US)
    }
}
