//! Adaptive failure timeouts.

/// The timeout, as a multiple of the longest recent gap.
const GAP_FACTOR: u64 = 2;
/// The largest timeout, as a multiple of the configured one.
const MAX_FACTOR: u64 = 4;
/// With every heartbeat the timeout decays by this part of it, and so by half within ninety heartbeats.
const DECAY: u64 = 128;

/// Adaptive failure timeout: twice the longest recent gap between heartbeats, at least the configured timeout
/// and at most four times that.
///
/// A node that has too little of a processor becomes slow before it misses a fixed timeout. To fail it would
/// make it slower still, since its replicas would have to be filled again.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AdaptiveTimeout {
    us: u64,
}

impl AdaptiveTimeout {
    /// The longest timeout that there can be.
    pub(crate) fn max_us(configured_us: u64) -> u64 {
        configured_us.saturating_mul(MAX_FACTOR)
    }

    /// A heartbeat has come after a gap.
    pub(crate) fn record(&mut self, gap_us: u64, configured_us: u64) {
        let decayed_us = self.us - self.us / DECAY;
        self.us = gap_us.saturating_mul(GAP_FACTOR).max(decayed_us).min(Self::max_us(configured_us));
    }

    /// The time after the last heartbeat at which its sender counts as failed.
    pub(crate) fn timeout_us(self, configured_us: u64) -> u64 {
        self.us.max(configured_us)
    }
}
