//! Durability settings, and what a node reports of its disk when it starts.

use std::collections::BTreeMap;

use embergrid_base::types::{Generation, PartitionId};
use serde::{Deserialize, Serialize};

/// What an acknowledgement means for a node's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// Rows are in memory only.
    #[default]
    Off,
    /// The operating system has the write, and the disk has it within a second.
    Async,
    /// The disk has the write.
    Sync,
}

impl Durability {
    /// The name used in settings and status reports.
    pub fn name(self) -> &'static str {
        match self {
            Durability::Off => "off",
            Durability::Async => "async",
            Durability::Sync => "sync",
        }
    }
}

/// How much of what a replica has acknowledged its disk still has. Ordered from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Integrity {
    /// All of it.
    Complete,
    /// The machine has lost power: what was not synced may be missing.
    Unsynced,
    /// A file is damaged or missing: any amount may be missing.
    Damaged,
}

/// The replicas that a node has found on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The partitions that the disk has a trace of.
    pub replicas: BTreeMap<PartitionId, FoundReplica>,
    /// The integrity of all others. A replica that is complete and has left no trace is empty.
    pub others: Integrity,
}

/// One replica on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundReplica {
    /// The generation of its rows; none if they cannot be read.
    pub generation: Option<Generation>,
    /// Whether something may be missing.
    pub integrity: Integrity,
}

impl Inventory {
    /// What the disk has of a partition.
    pub fn of(&self, partition: PartitionId) -> FoundReplica {
        self.replicas
            .get(&partition)
            .copied()
            .unwrap_or(FoundReplica { generation: None, integrity: self.others })
    }
}
