//! Collects the *notices* (messages) of a sink's subscription to a map into batches, each of which is one
//! write to the external target, and estimates from them whether the sink has a backlog.
//!
//! The subscription has credit-based flow control: each event costs credits, and a partition may spend at
//! most a *window* of them before the sink has read on.

use std::collections::BTreeMap;

use embergrid_core::feed::{Event, EventKind};
use embergrid_types::PartitionId;

use super::{Change, Item, Op, Rejected};

/// A batch takes no further notice once it has this many items, or rows of [`MAX_BYTES`].
const MAX_ITEMS: usize = 16_384;
const MAX_BYTES: usize = 4 << 20;

/// The time without changes after which a sink knows that it has no backlog, in microseconds.
pub(super) const QUIET_US: u64 = 1_000_000;

/// The items of consecutive notices.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) items: Vec<Item>,
    /// The changes for which the sink's `where` could not be evaluated. They are set aside as dead letters,
    /// and do not count in `items`, `rows` or `bytes`.
    pub(super) failed: Vec<Rejected>,
    failed_bytes: usize,
    pub(super) rows: u64,
    pub(super) bytes: usize,
    /// The credits that each partition has spent on the batch.
    costs: BTreeMap<PartitionId, u32>,
}

impl Batch {
    pub(super) fn add(&mut self, partition: PartitionId, events: Vec<Event>) {
        let cost = self.costs.entry(partition).or_default();
        for event in events {
            *cost = cost.saturating_add(event.cost());

            let bytes = event.row_bytes();
            let Event { kind, row, version, at: position, cause, failure, .. } = event;
            let op = match kind {
                EventKind::Snapshot => Op::Snapshot,
                EventKind::Added => Op::Insert,
                EventKind::Updated => Op::Update,
                EventKind::Removed => Op::Delete,
            };
            let change = Change { op, row, version, partition, position, cause };

            if let Some(error) = failure {
                self.failed_bytes += bytes;
                self.failed.push(Rejected { change, error: error.within("`where`") });
                continue;
            }

            self.rows += 1;
            self.bytes += change.row.size();
            self.items.push(Item::Change(change));
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.items.len() >= MAX_ITEMS || self.bytes + self.failed_bytes >= MAX_BYTES
    }

    /// Whether more changes are probably waiting: it is full, or a partition has used most of its flow
    /// control window.
    fn leaves_backlog(&self, window: u32) -> bool {
        self.is_full() || self.costs.values().any(|cost| *cost > window / 2)
    }
}

/// Estimates from a sink's batches whether further changes wait for it. Times are on the monotonic clock.
#[derive(Default)]
pub(super) struct Backlog {
    /// The time until which changes are assumed to wait.
    until_us: u64,
}

impl Backlog {
    /// Records a batch that has been read. `window` is the flow control window of each partition.
    ///
    /// A batch without events proves nothing. A commit may have cut its read short while the credits for the
    /// next events were on their way.
    pub(super) fn note(&mut self, batch: &Batch, window: u32, now_us: u64) {
        if batch.leaves_backlog(window) {
            self.until_us = now_us + QUIET_US;
        } else if !batch.costs.is_empty() {
            self.until_us = now_us;
        }
    }

    /// Whether the sink has probably read every change.
    pub(super) fn is_drained(&self, now_us: u64) -> bool {
        now_us >= self.until_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: u32 = 64;

    fn costing(credits: u32) -> Batch {
        Batch { costs: [(PartitionId(0), credits)].into(), ..Batch::default() }
    }

    #[test]
    fn a_backlog_ends_with_a_small_batch_or_a_quiet_time_but_not_with_an_empty_batch() {
        let mut backlog = Backlog::default();
        backlog.note(&costing(WINDOW), WINDOW, 10);
        backlog.note(&Batch::default(), WINDOW, 20);
        assert!(!backlog.is_drained(20));
        assert!(backlog.is_drained(10 + QUIET_US));

        backlog.note(&costing(1), WINDOW, 30);
        assert!(backlog.is_drained(30));
    }
}
