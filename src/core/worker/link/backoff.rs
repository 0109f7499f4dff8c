//! Exponential backoff after a stream has timed out. Its connection may hang or crawl while frames still get
//! through, and every attempt to attach would then stall the writes again.

/// The longest pause, in failure timeouts.
const MAX_PAUSE: u64 = 64;
/// A stream that stalls within so many failure timeouts after a pause gets a longer one.
const PROBATION: u64 = 4;
/// The factor by which that pause is longer.
const GROWTH: u64 = 4;

/// The time for which a link attaches no partition.
#[derive(Default)]
pub(super) struct AttachBackoff {
    length_us: u64,
    until_us: u64,
}

impl AttachBackoff {
    /// Begins a pause, and returns its end.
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
