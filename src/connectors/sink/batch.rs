//! The items of one write to a target.

use std::collections::BTreeMap;

use super::{Change, Item, Op, Rejected};
use embergrid_base::types::PartitionId;
use embergrid_core::feed::{Event, EventKind};

/// A batch takes no further notice once it has so many items, or rows of so many bytes.
const MAX_ITEMS: usize = 16_384;
const MAX_BYTES: usize = 4 << 20;

/// The items of consecutive notices.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) items: Vec<Item>,
    /// The changes on which the sink's `where` has failed. They are not among the items and their rows.
    pub(super) failed: Vec<Rejected>,
    failed_bytes: usize,
    pub(super) rows: u64,
    pub(super) bytes: usize,
    /// The credits that each partition has spent on it.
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

    /// Whether more changes are probably waiting: it is full, or a partition has used most of its flow control window.
    pub(super) fn leaves_backlog(&self, window: u32) -> bool {
        self.is_full() || self.costs.values().any(|cost| *cost > window / 2)
    }
}
