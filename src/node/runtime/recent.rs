//! A flag that many threads set, and that clears itself after some time.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Tells whether an event has happened recently. The event counts as recent for at most `PERIOD_US`
/// microseconds, and for at least half as long.
#[derive(Debug, Default)]
pub(super) struct Recent<const PERIOD_US: u64> {
    until_us: AtomicU64,
}

impl<const PERIOD_US: u64> Recent<PERIOD_US> {
    /// Records that the event happens now.
    pub(super) fn note(&self, now_us: u64) {
        self.note_if(now_us, || true);
    }

    /// Records the event if `has_happened`. That is asked only once half of the period has passed, so that
    /// threads mostly just read the cache line.
    pub(super) fn note_if(&self, now_us: u64, has_happened: impl FnOnce() -> bool) {
        if self.until_us.load(Relaxed) < now_us + PERIOD_US / 2 && has_happened() {
            self.until_us.store(now_us + PERIOD_US, Relaxed);
        }
    }

    /// Whether the event has happened within the period before `now_us`.
    pub(super) fn is_recent(&self, now_us: u64) -> bool {
        now_us < self.until_us.load(Relaxed)
    }
}
