//! The targets of sinks: a table that commits by compare-and-set, like PostgreSQL, and a topic that fences,
//! like Kafka.

use std::collections::BTreeMap;

use embergrid_base::mutant::Mutant;
use embergrid_catalog::Checkpoint;
use embergrid_core::feed::{Event, Message};
use embergrid_types::{PartitionId, Position};

/// One step of a partition's history, as a sink writes it.
#[derive(Clone, Debug)]
pub(crate) enum Item {
    /// A snapshot follows: the first, or one that was unfinished.
    SnapshotBegin,
    /// Changes were missed, and a snapshot follows.
    Overrun,
    SnapshotRow(Event),
    SnapshotEnd(Position),
    Change(Event),
}

impl Item {
    pub(crate) fn all_of(message: &Message) -> Vec<Item> {
        match message {
            Message::Snapshot { events } => events.iter().cloned().map(Item::SnapshotRow).collect(),
            Message::SnapshotEnd { at } => vec![Item::SnapshotEnd(*at)],
            Message::Changes { events, .. } => events.iter().cloned().map(Item::Change).collect(),
            other => unreachable!("a subscriber is not told {other:?}"),
        }
    }

    pub(crate) fn is_row(&self) -> bool {
        matches!(self, Item::SnapshotRow(_) | Item::Change(_))
    }
}

/// Items and their checkpoint, which commit together or not at all.
pub(crate) struct Transaction {
    pub(crate) number: u64,
    /// The epoch that its task was given when it fenced the others.
    pub(crate) epoch: u64,
    /// The checkpoint that its task has read or last committed.
    pub(crate) expected: Option<Checkpoint>,
    pub(crate) next: Checkpoint,
    pub(crate) items: Vec<(PartitionId, Item)>,
}

/// The fencing by which a target keeps stale tasks from committing (protocol rule 77).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Guard {
    CompareAndSet,
    Fence,
}

/// One target.
pub(crate) struct Target {
    pub(crate) guard: Guard,
    epoch: u64,
    pub(crate) checkpoint: Option<Checkpoint>,
    /// By transaction: whether its task is told that it has committed.
    pub(crate) replies: BTreeMap<u64, bool>,
}

impl Target {
    pub(crate) fn new(guard: Guard) -> Self {
        Target { guard, epoch: 0, checkpoint: None, replies: BTreeMap::new() }
    }

    /// Begins an epoch, which only a topic looks at.
    pub(crate) fn fence(&mut self) -> u64 {
        self.epoch += 1;
        self.epoch
    }

    /// Whether it takes the transaction.
    pub(crate) fn commit(&mut self, transaction: &Transaction) -> bool {
        let is_taken = match self.guard {
            Guard::CompareAndSet => {
                transaction.expected == self.checkpoint || Mutant::CommitsWithoutCompare.is_on()
            }
            Guard::Fence => transaction.epoch == self.epoch,
        };
        if is_taken {
            self.checkpoint = Some(transaction.next.clone());
        }
        is_taken
    }
}
