//! Adaptive failure timeouts, which give a slow peer more time before its silence counts as a failure.

/// The timeout, as a multiple of the longest recent gap.
const GAP_FACTOR: u64 = 2;
/// The largest timeout, as a multiple of the configured one.
const MAX_FACTOR: u64 = 4;
/// Every heartbeat reduces the timeout by `1 / DECAY`, which halves it within ninety heartbeats.
const DECAY: u64 = 128;

/// Adaptive failure timeout: twice the longest recent gap between heartbeats, at least the configured timeout
/// and at most four times that.
///
/// A node that is starved of CPU time becomes slow before it misses a fixed timeout. Failing it would slow it
/// further, since its replicas would have to be copied to it again.
#[derive(Clone, Copy, Debug, Default)]
pub struct AdaptiveTimeout {
    us: u64,
}

impl AdaptiveTimeout {
    /// The upper bound of the timeout.
    pub fn max_us(configured_us: u64) -> u64 {
        configured_us.saturating_mul(MAX_FACTOR)
    }

    /// Records a heartbeat and the gap before it.
    pub fn record(&mut self, gap_us: u64, configured_us: u64) {
        let decayed_us = self.us - self.us / DECAY;
        self.us = gap_us.saturating_mul(GAP_FACTOR).max(decayed_us).min(Self::max_us(configured_us));
    }

    /// The time after the last heartbeat at which its sender counts as failed.
    pub fn timeout_us(self, configured_us: u64) -> u64 {
        self.us.max(configured_us)
    }
}
