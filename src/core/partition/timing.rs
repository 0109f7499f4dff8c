//! Timeouts and intervals of replication.

use embergrid_base::mutant::Mutant;

/// Timeouts and intervals in microseconds. All replicas of a cluster use the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The duration of a lease at the primary, counted from when it sent the heartbeat.
    pub lease_us: u64,
    /// Interval of the primary's heartbeats.
    pub beacon_us: u64,
    /// Retransmission timeout of entries.
    pub retry_us: u64,
    /// Failure timeout: a replica that has not acknowledged entries or heartbeats for so long is reported.
    pub failure_us: u64,
    /// The timeout after which a proposal without an outcome is made again.
    pub proposal_us: u64,
    /// Interval of anti-entropy.
    pub compare_us: u64,
    /// The time for which an unverified primary waits for silent nodes that may have a newer copy.
    pub survey_us: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Timing {
            lease_us: 500_000,
            beacon_us: 100_000,
            retry_us: 50_000,
            failure_us: 400_000,
            proposal_us: 400_000,
            compare_us: 1_000_000,
            survey_us: 10_000_000,
        }
    }
}

impl Timing {
    /// The time of the heartbeats after those at `now_us`.
    pub(crate) fn next_beacon_us(&self, now_us: u64) -> u64 {
        next_multiple_us(now_us, self.beacon_us)
    }

    /// The duration of a lease at the replica that granted it, counted from the receipt of the heartbeat. It
    /// outlasts the lease at the primary by the drift that clocks may have (5 %), and a margin.
    pub fn grant_us(&self) -> u64 {
        if Mutant::GrantsTooShort.is_on() {
            return self.lease_us;
        }
        self.lease_us + self.lease_us / 20 + 25_000
    }
}

/// The next multiple of a period. The heartbeats of all partitions are sent at the same moments, so that one
/// packet carries those for one node.
pub(crate) fn next_multiple_us(now_us: u64, period_us: u64) -> u64 {
    let period_us = period_us.max(1);
    (now_us / period_us).saturating_add(1).saturating_mul(period_us)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_of_all_partitions_are_sent_together() {
        assert_eq!(
            [0, 1, 99, 100, 250].map(|now_us| next_multiple_us(now_us, 100)),
            [100, 100, 100, 200, 300]
        );
    }
}
