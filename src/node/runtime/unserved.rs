//! Distinguishes an outage of a partition from the short pause of a handover, during which requests only
//! wait.
//!
//! In both cases this node is the partition's primary but cannot serve it. Health reports should not count a
//! planned handover as unavailability, so it gets a grace period.

use std::collections::BTreeMap;

use embergrid_types::PartitionId;

/// A hand-over that pauses a partition for longer than this counts as an outage.
const GRACE_US: u64 = 1_000_000;

/// The time since which each partition that this node leads has not been served.
#[derive(Debug, Default)]
pub(super) struct UnservedSince(BTreeMap<PartitionId, u64>);

impl UnservedSince {
    /// Takes the partitions that are not served now, and returns those to report as unavailable. Call it with
    /// every heartbeat.
    pub(super) fn outages(
        &mut self,
        mut unserved: Vec<PartitionId>,
        is_handed_over: impl Fn(PartitionId) -> bool,
        now_us: u64,
    ) -> Vec<PartitionId> {
        self.0 = unserved
            .iter()
            .map(|partition| (*partition, self.0.get(partition).copied().unwrap_or(now_us)))
            .collect();
        unserved.retain(|partition| !is_handed_over(*partition) || self.0[partition] + GRACE_US <= now_us);
        unserved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hand_over_is_an_outage_only_if_it_lasts() {
        let mut since = UnservedSince::default();
        let [moved, failed] = [0, 1].map(PartitionId);
        let mut outages = |unserved, now_us| since.outages(unserved, |partition| partition == moved, now_us);
        assert_eq!(outages(vec![moved, failed], 0), [failed]);
        assert_eq!(outages(vec![moved], GRACE_US), [moved]);
        assert_eq!(outages(vec![], GRACE_US), []);
        assert_eq!(outages(vec![moved], 2 * GRACE_US), []);
    }
}
