//! Exponential backoff for a link, the shared replication stream between two workers, after it has timed out.
//!
//! The link's partitions then replicate by messages of their own, on another connection. That may work while
//! the link's connection hangs or crawls, and every attempt to attach them to the link again would stall
//! their writes. So the link pauses first.

/// The longest pause, in failure timeouts. That is the time after which a silent replica counts as failed.
const MAX_PAUSE: u64 = 64;
/// If a stream stalls within this many failure timeouts after a pause, the next pause is longer.
const PROBATION: u64 = 4;
/// The factor by which that pause is longer.
const GROWTH: u64 = 4;

/// The time for which a link attaches no partition.
#[derive(Default)]
pub(super) struct AttachBackoff {
    /// The length of the last pause.
    length_us: u64,
    /// Its end.
    until_us: u64,
}

impl AttachBackoff {
    /// Begins a pause of at least one failure timeout, `failure_us`. Returns its end.
    pub(super) fn begin(&mut self, now_us: u64, failure_us: u64) -> u64 {
        let is_repeated = now_us < self.until_us + PROBATION * failure_us;
        let grown_us = if is_repeated { GROWTH * self.length_us } else { 0 };
        self.length_us = grown_us.clamp(failure_us, MAX_PAUSE * failure_us);
        self.until_us = now_us + self.length_us;
        self.until_us
    }

    pub(super) fn is_over(&self, now_us: u64) -> bool {
        self.until_us <= now_us
    }
}
