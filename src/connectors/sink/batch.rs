//! The items of one write to a target.

use std::collections::BTreeMap;

use super::{Change, Item, Op};
use embergrid_base::types::PartitionId;
use embergrid_core::feed::{Event, EventKind};

/// A batch takes no further notice once it has so many items, or rows of so many bytes.
const MAX_ITEMS: usize = 16_384;
const MAX_BYTES: usize = 4 << 20;

/// The items of consecutive notices.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) items: Vec<Item>,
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
            self.rows += 1;
            self.bytes += event.row.size();
            let Event { kind, row, version, at: position, .. } = event;
            let op = match kind {
                EventKind::Snapshot => Op::Snapshot,
                EventKind::Added => Op::Insert,
                EventKind::Updated => Op::Update,
                EventKind::Removed => Op::Delete,
            };
            self.items.push(Item::Change(Change { op, row, version, partition, position }));
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.items.len() >= MAX_ITEMS || self.bytes >= MAX_BYTES
    }

    /// Whether more changes are probably waiting: it is full, or a partition has used most of its flow control window.
    pub(super) fn leaves_backlog(&self, window: u32) -> bool {
        self.is_full() || self.costs.values().any(|cost| *cost > window / 2)
    }
}
