//! Exponential backoff after a stream has timed out. Its connection may hang or crawl while frames still get through, and every
//! attempt to attach would then stall the writes again.

/// In failure timeouts: the longest pause, and the time after a pause within which another timeout prolongs the next one.
const MAX_PAUSE: u64 = 64;
const PROBATION: u64 = 4;
const GROWTH: u64 = 4;

/// The time for which a link attaches no partition.
#[derive(Default)]
pub(super) struct Pause {
    length_us: u64,
    until_us: u64,
}

impl Pause {
    pub(super) fn begin(&mut self, now_us: u64, failure_us: u64) {
        let is_repeated = now_us < self.until_us + PROBATION * failure_us;
        let grown_us = if is_repeated { GROWTH * self.length_us } else { 0 };
        self.length_us = grown_us.clamp(failure_us, MAX_PAUSE * failure_us);
        self.until_us = now_us + self.length_us;
    }

    pub(super) fn is_over(&self, now_us: u64) -> bool {
        self.until_us <= now_us
    }
}
