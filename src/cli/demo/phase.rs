//! The measurements of one phase of the demo, a period with one kind of load.
//!
//! Every answer to a payment is added to a [`Phase`], which yields the throughput and the latency. If a node
//! is killed, the failover time is measured as a client sees it: the longest pause between acknowledged
//! writes to that node's partitions.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use embergrid_base::topology::partition_of;
use embergrid_client::Put;
use embergrid_types::{Error, Key, PartitionId, Result};
use hdrhistogram::Histogram;

/// The result of writing a payment.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) key: Key,
    /// The scheduled send time.
    pub(super) due: Instant,
    pub(super) answered: Instant,
    pub(super) put: Result<Put>,
}

/// The failure of a killed node.
#[derive(Debug)]
pub(super) struct Outage {
    /// The node's name.
    pub(super) node: String,
    pub(super) since: Instant,
    /// The partitions for which the node was primary.
    pub(super) partitions: BTreeSet<PartitionId>,
    /// The total number of partitions.
    pub(super) partition_count: u16,
}

/// The measurements of one phase.
#[derive(Debug)]
pub(super) struct Phase {
    pub(super) sent: u64,
    pub(super) acknowledged: u64,
    pub(super) scored: u64,
    /// The error of the first rejected payment.
    pub(super) rejection: Option<Error>,
    /// Time from a payment's scheduled send to its score, in microseconds.
    pub(super) latency: Histogram<u64>,
    /// The longest gap between writes to the killed node's partitions.
    pub(super) failover: Option<Duration>,
    /// The time of the last write to those partitions.
    last_hit: Option<Instant>,
    start: Instant,
    end: Instant,
}

impl Phase {
    pub(super) fn new(start: Instant) -> Self {
        Phase {
            sent: 0,
            acknowledged: 0,
            scored: 0,
            rejection: None,
            latency: Histogram::new_with_bounds(1, 60_000_000, 3)
                .expect("constant bounds that fit each other"),
            failover: None,
            last_hit: None,
            start,
            end: start,
        }
    }

    pub(super) fn add(&mut self, answer: Answer, outage: Option<&Outage>) {
        let Answer { key, due, answered, put } = answer;
        self.sent += 1;
        self.end = self.end.max(answered);

        let put = match put {
            Ok(put) => put,
            Err(rejection) => {
                self.rejection.get_or_insert(rejection);
                return;
            }
        };

        self.acknowledged += 1;
        if put.is_scored() {
            self.scored += 1;
        }
        let took = answered.saturating_duration_since(due);
        self.latency.saturating_record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));

        if let Some(outage) = outage.filter(|outage| outage.since <= answered && outage.hits(&key)) {
            let before = self.last_hit.replace(answered).unwrap_or(outage.since);
            self.failover = self.failover.max(Some(answered.saturating_duration_since(before)));
        }
    }

    /// Scored payments per second.
    pub(super) fn scored_per_s(&self) -> f64 {
        let elapsed = self.end.saturating_duration_since(self.start);
        self.scored as f64 / elapsed.as_secs_f64().max(1e-6)
    }
}

impl Outage {
    /// Whether the killed node was the primary of the key's partition.
    fn hits(&self, key: &Key) -> bool {
        self.partitions.contains(&partition_of(key, self.partition_count))
    }
}

#[cfg(test)]
mod tests {
    use embergrid_types::RowVersion;

    use super::*;
    use crate::clock::now;

    const COUNT: u16 = 2;

    fn answer(start: Instant, key: i64, [due, answered]: [u64; 2]) -> Answer {
        let at = |ms| start + Duration::from_millis(ms);
        let put = Put {
            applied: true,
            version: RowVersion(1),
            old: None,
            old_omitted: false,
            scores: Vec::new(),
            unscored: Vec::new(),
            too_late: false,
            overwrote: false,
            unordered: false,
            queued: false,
            uncounted: Vec::new(),
            ignored: Vec::new(),
            missed: false,
            decisions: Vec::new(),
        };
        Answer { key: Key::from(key), due: at(due), answered: at(answered), put: Ok(put) }
    }

    fn partition(key: i64) -> PartitionId {
        partition_of(&Key::from(key), COUNT)
    }

    #[test]
    fn a_failover_is_the_longest_pause_of_the_partitions_of_the_dead_node() {
        let start = now();
        let hit = 1;
        let spared = (2..).find(|key| partition(*key) != partition(1)).unwrap();
        let outage = Outage {
            node: "node-1".into(),
            since: start + Duration::from_millis(100),
            partitions: [partition(hit)].into(),
            partition_count: COUNT,
        };
        let mut phase = Phase::new(start);
        // A reply that the node has already sent may arrive after it is killed.
        for (key, answered) in [(hit, 90), (hit, 110), (spared, 300), (hit, 600), (hit, 610)] {
            phase.add(answer(start, key, [answered - 1, answered]), Some(&outage));
        }
        assert_eq!(phase.failover, Some(Duration::from_millis(490)));
    }
}
