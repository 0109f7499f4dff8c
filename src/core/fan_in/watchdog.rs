//! Detects the parts of a subscription that hear nothing from their primaries.
//!
//! A subscription has one *part* for each partition. The message that ends a part may be lost, and the
//! subscriber would then wait for ever. So primaries send heartbeats, and a part that is silent for too long
//! is opened again, and finally reported to the subscriber.
//!
//! The watchdog counts checks and reads no clock. A check comes as often as a heartbeat, which on a node is
//! once a second.

use std::{collections::BTreeMap, mem};

use embergrid_types::PartitionId;

use crate::feed::PartitionSet;

/// A part is opened again each time that it has been silent for this many checks. One or two may be due to a
/// late heartbeat.
const REOPEN_AFTER: u32 = 3;
/// A part is reported each time that it has been silent for this many checks. An ordinary failover takes
/// less.
const REPORT_AFTER: u32 = 5;

/// The silence of each part.
#[derive(Debug)]
pub(super) struct Watchdog {
    /// All parts of the subscription.
    all: PartitionSet,
    /// The parts that have not been heard since the last check.
    unheard: PartitionSet,
    /// The parts that were unheard at the last check, each with the number of such checks in a row.
    silent: BTreeMap<PartitionId, u32>,
}

/// The result of a check.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    /// The parts to open again.
    pub(super) reopen: Vec<PartitionId>,
    /// The parts to report as unavailable.
    pub(super) report: Vec<PartitionId>,
}

impl Watchdog {
    pub(super) fn new(all: PartitionSet) -> Self {
        Watchdog { unheard: all.clone(), all, silent: BTreeMap::new() }
    }

    pub(super) fn heard(&mut self, partition: PartitionId) {
        self.unheard.remove(partition);
    }

    pub(super) fn heard_all(&mut self, partitions: &PartitionSet) {
        self.unheard.remove_all(partitions);
    }

    /// Ends an interval between two checks, and judges the parts that have not been heard in it.
    pub(super) fn check(&mut self) -> Verdict {
        let unheard = mem::replace(&mut self.unheard, self.all.clone());
        let before = mem::take(&mut self.silent);

        let mut verdict = Verdict::default();
        for partition in unheard.iter() {
            let checks = before.get(&partition).copied().unwrap_or(0).saturating_add(1);
            self.silent.insert(partition, checks);
            if checks.is_multiple_of(REOPEN_AFTER) {
                verdict.reopen.push(partition);
            }
            if checks.is_multiple_of(REPORT_AFTER) {
                verdict.report.push(partition);
            }
        }
        verdict
    }

    /// The parts that have been reported, and have not been heard since.
    pub(super) fn unavailable(&self) -> impl Iterator<Item = PartitionId> {
        let reported = self.silent.iter().filter(|(_, checks)| **checks >= REPORT_AFTER);
        reported.map(|(partition, _)| *partition).filter(|partition| self.unheard.contains(*partition))
    }
}
