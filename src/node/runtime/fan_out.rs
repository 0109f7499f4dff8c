//! Fan-out over partitions: assigns partitions to nodes, and schedules retries.
//!
//! Sizes, queries and status read every partition at its primary. This state machine tracks
//! the partitions that are not assigned to a node. It groups them by the node of their primary, and schedules
//! a retry if the primary has moved or its node did not answer. The caller does the sending and the waiting.

use std::{collections::BTreeMap, time::Duration};

use embergrid_core::worker::Primaries;
use embergrid_types::{Class, Error, NodeId, PartitionId, Result};

use super::retry_budget::RetryBudget;

/// The unassigned partitions of one request.
#[derive(Debug)]
pub struct FanOut {
    /// The time at which each partition is due to be assigned.
    waiting: BTreeMap<PartitionId, u64>,
    /// The retry budgets of the partitions that have failed since they were last served.
    failing: BTreeMap<PartitionId, RetryBudget>,
    /// The time for which one partition may keep failing before the whole request fails.
    retry_us: u64,
}

impl FanOut {
    /// Creates a fan-out that fails once a partition has kept failing for `retry_for`.
    pub fn new(partitions: impl IntoIterator<Item = PartitionId>, retry_for: Duration) -> Self {
        let waiting = partitions.into_iter().map(|partition| (partition, 0)).collect();
        let retry_us = u64::try_from(retry_for.as_micros()).unwrap_or(u64::MAX);
        FanOut { waiting, failing: BTreeMap::new(), retry_us }
    }

    /// Assigns the partitions that are due to the nodes of their primaries. Fails if one of them is lost.
    pub fn assign(
        &mut self,
        primaries: &Primaries,
        now_us: u64,
    ) -> Result<BTreeMap<NodeId, Vec<PartitionId>>> {
        let mut assigned: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
        for partition in self.due(now_us) {
            let node = primaries.node(partition).ok_or_else(|| Primaries::elsewhere(partition, None))?;
            assigned.entry(node).or_default().push(partition);
        }
        self.waiting.retain(|_, due_us| *due_us > now_us);
        Ok(assigned)
    }

    fn due(&self, now_us: u64) -> impl Iterator<Item = PartitionId> {
        self.waiting.iter().filter(move |(_, due_us)| **due_us <= now_us).map(|(partition, _)| *partition)
    }

    /// Schedules a retry of a partition that its node did not serve. Fails if the error is permanent or the
    /// budget is spent.
    pub fn retry(&mut self, partition: PartitionId, error: Error, now_us: u64, random: u64) -> Result<()> {
        // Do not add load to an overloaded node: report it to the caller.
        if !error.is_transient() || error.class == Class::Overloaded {
            return Err(error);
        }

        let deadline_us = now_us.saturating_add(self.retry_us);
        let budget = self.failing.entry(partition).or_insert_with(|| RetryBudget::until(deadline_us));
        let pause = budget.next_pause(error, now_us, random)?;
        self.waiting.insert(partition, now_us + pause.as_micros() as u64);
        Ok(())
    }

    /// Records that a partition is being served, which resets its retry budget.
    pub fn served(&mut self, partition: PartitionId) {
        self.failing.remove(&partition);
    }

    /// Resets all retry budgets, for a request that has made progress and reads its partitions one after
    /// another: the time that a partition has waited for the others says nothing about its primary.
    pub fn reset_retries(&mut self) {
        self.failing.clear();
    }

    /// The time at which the next partition is due; `None` if all are assigned.
    pub fn next_due_us(&self) -> Option<u64> {
        self.waiting.values().min().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn partitions(numbers: &[u16]) -> Vec<PartitionId> {
        numbers.iter().copied().map(PartitionId).collect()
    }

    fn primaries(nodes: &[u64]) -> Primaries {
        Primaries::at(nodes.iter().map(|node| (*node > 0).then_some(NodeId(*node))))
    }

    fn unavailable() -> Error {
        Error::unavailable("no answer")
    }

    #[test]
    fn partitions_are_grouped_by_the_node_of_their_primary() {
        let mut fan_out = FanOut::new(partitions(&[0, 1, 2]), SECOND);
        let assigned = fan_out.assign(&primaries(&[7, 8, 7]), 5).unwrap();
        assert_eq!(assigned, [(NodeId(7), partitions(&[0, 2])), (NodeId(8), partitions(&[1]))].into());
        assert_eq!(fan_out.next_due_us(), None);
        assert!(fan_out.assign(&primaries(&[7, 8, 7]), 6).unwrap().is_empty());
    }

    #[test]
    fn a_partition_that_has_moved_is_retried_after_a_pause_at_its_new_primary() {
        let mut fan_out = FanOut::new(partitions(&[0, 1]), SECOND);
        fan_out.assign(&primaries(&[7, 8]), 0).unwrap();
        fan_out.retry(PartitionId(1), unavailable(), 100, 0).unwrap();
        let due_us = fan_out.next_due_us().unwrap();
        assert!(due_us > 100);
        assert!(fan_out.assign(&primaries(&[7, 9]), due_us - 1).unwrap().is_empty());
        let assigned = fan_out.assign(&primaries(&[7, 9]), due_us).unwrap();
        assert_eq!(assigned, [(NodeId(9), partitions(&[1]))].into());
    }

    #[test]
    fn a_partition_that_fails_for_too_long_fails_the_request_unless_it_was_served_meanwhile() {
        let mut fan_out = FanOut::new([], SECOND);
        fan_out.retry(PartitionId(1), unavailable(), 0, 0).unwrap();
        fan_out.served(PartitionId(1));
        fan_out.retry(PartitionId(1), unavailable(), 1_000_000, 0).unwrap();
        assert_eq!(fan_out.retry(PartitionId(1), unavailable(), 2_000_000, 0), Err(unavailable()));
    }

    #[test]
    fn an_error_that_a_retry_cannot_mend_is_final() {
        let mut fan_out = FanOut::new([], SECOND);
        let dropped = Error::not_found("the map was dropped");
        assert_eq!(fan_out.retry(PartitionId(0), dropped.clone(), 0, 0), Err(dropped));
    }

    #[test]
    fn a_lost_partition_fails_the_request_and_leaves_the_others_waiting() {
        let mut fan_out = FanOut::new(partitions(&[0, 1]), SECOND);
        let lost = fan_out.assign(&primaries(&[7, 0]), 0).unwrap_err();
        assert!(lost.message.contains("lost"), "{lost}");
        assert_eq!(fan_out.next_due_us(), Some(0));
    }
}
