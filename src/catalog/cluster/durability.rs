//! Durability settings, and what a node reports of its disk when it starts.
//!
//! A starting node sends its [`Inventory`] to the control group. A replica that still has every entry that it
//! acknowledged stays in its partition's in-sync set, and any other leaves it (protocol rule 39).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeMap;

use embergrid_types::{CatalogVersion, Generation, PartitionId, Position};
use serde::{Deserialize, Serialize};

use crate::state::Catalog;

/// The state of a write on disk when a node acknowledges it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// Rows are in memory only.
    #[default]
    Off,
    /// Acknowledged after `write()`; `fsync` follows within a second.
    Async,
    /// Acknowledged after `fsync`.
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

/// The extent to which a disk still has the entries that its replica acknowledged. Ordered from best to
/// worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Integrity {
    /// Nothing is missing.
    Complete,
    /// The machine has lost power: unsynced entries may be missing.
    Unsynced,
    /// A file is damaged or missing: any amount may be missing.
    Damaged,
}

/// The replicas that a node has found on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The partitions of which the disk has any data.
    pub replicas: BTreeMap<PartitionId, FoundReplica>,
    /// The integrity of all other partitions. If it is `Complete`, their replicas were simply empty.
    pub others: Integrity,
    /// The latest catalog version in their logs.
    pub catalog: CatalogVersion,
}

/// One replica on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundReplica {
    /// The generation of its rows; none if they cannot be read.
    pub generation: Option<Generation>,
    /// The end of its log; none if its rows cannot be read.
    pub end: Option<Position>,
    /// Whether something may be missing.
    pub integrity: Integrity,
}

impl Inventory {
    /// The inventory of a missing directory.
    pub fn missing() -> Self {
        Inventory { replicas: BTreeMap::new(), others: Integrity::Damaged, catalog: CatalogVersion(0) }
    }

    /// The same replicas in a directory that is known to be an old copy.
    pub fn outdated(mut self) -> Self {
        for replica in self.replicas.values_mut() {
            replica.integrity = Integrity::Damaged;
        }
        Inventory { others: Integrity::Damaged, ..self }
    }

    /// Whether the replicas were written under a later catalog than `catalog`, which must then be an old
    /// copy. This is always false after an operator has forced a new cluster from one node's log, because
    /// that makes the catalog's counters leap ahead.
    pub fn is_later_than(&self, catalog: &Catalog) -> bool {
        if catalog.is_forced {
            return false;
        }
        if self.catalog > catalog.version {
            return true;
        }

        self.replicas.iter().any(|(partition, found)| {
            let on_disk = found.end.map(|end| (end.generation, end.epoch));
            let in_catalog = catalog.configuration(*partition).map(|known| (known.generation, known.epoch));
            on_disk > in_catalog
        })
    }

    /// The state of a partition on this disk.
    pub fn of(&self, partition: PartitionId) -> FoundReplica {
        self.replicas.get(&partition).copied().unwrap_or(FoundReplica {
            generation: None,
            end: None,
            integrity: self.others,
        })
    }
}
