//! Timeouts and intervals of replication.
//!
//! A primary sends heartbeats to the other replicas of its partition. With its answer, a replica grants a
//! *lease*: it promises not to take over for a while, and the primary serves only while it holds these
//! promises.
//!
//! A `Mutant` is a deliberate fault that only the simulator can switch on.

use embergrid_base::mutant::Mutant;

/// Timeouts and intervals in microseconds. All replicas of a cluster use the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The duration of a lease at the primary, counted from when it sent the heartbeat.
    pub lease_us: u64,
    /// The interval of the primary's heartbeats.
    pub beacon_us: u64,
    /// The retransmission timeout of entries.
    pub retry_us: u64,
    /// The failure timeout: a replica that has not acknowledged entries or heartbeats for so long is
    /// reported.
    pub failure_us: u64,
    /// The timeout after which a proposal to change the configuration is made again, if it has no outcome
    /// yet.
    pub proposal_us: u64,
    /// The interval of anti-entropy, in which the primary compares the checksums of the replicas.
    pub compare_us: u64,
    /// The time for which a primary that has restarted from its disk waits for silent nodes that may have a
    /// newer copy.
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
    /// The time of the first heartbeat after `now_us`.
    pub(crate) fn next_beacon_us(&self, now_us: u64) -> u64 {
        next_multiple_us(now_us, self.beacon_us)
    }

    /// The duration of a lease at the replica that granted it, counted from the receipt of the heartbeat. It
    /// outlasts the lease at the primary by the drift that clocks may have (5 %), and a margin of 25 ms.
    pub fn grant_us(&self) -> u64 {
        if Mutant::GrantsTooShort.is_on() {
            return self.lease_us;
        }
        self.lease_us + self.lease_us / 20 + 25_000
    }
}

/// The first multiple of a period after `now_us`. Aligning timers in this way sends the heartbeats of all
/// partitions at the same moments, so that one packet carries all those for one node.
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
