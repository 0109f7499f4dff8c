//! Backup and restore of a running cluster. The client keeps the files, and reads only the lists in `metadata.json`:
//!
//! - `DIGEST.model`: the bytes of a model;
//! - `PARTITION.rows`: blocks of rows and histories as of one log position, each behind its length (4);
//! - `metadata.json`: see [`Summary`].

mod read;
mod restore;

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::types::{MapId, PartitionId, Seq};
use embergrid_core::catalog::Metadata;
use embergrid_node::{net::Net, runtime::Grid};
use serde::{Deserialize, Serialize};

pub(super) use self::{read::Backup, restore::Restore};
use super::gather;

const METADATA: &str = "metadata.json";
/// The format of all these files.
const FORMAT: u32 = 2;

/// The content of `metadata.json`.
#[derive(Serialize, Deserialize)]
struct Summary<M = Metadata> {
    format: u32,
    /// Random. An interrupted restore goes on with the same backup only.
    id: u64,
    /// No row has a later version.
    seq: Seq,
    /// The rows and histories in all files, by which a restore knows that it is complete.
    records: u64,
    /// The XXH3 checksum of each of the other files.
    files: BTreeMap<String, u64>,
    /// The partitions that were left out.
    skipped_partitions: Vec<PartitionId>,
    /// The model versions whose files were left out, as `name@1`.
    skipped_models: Vec<String>,
    /// The names of the maps whose features await a backfill.
    awaiting_backfill: BTreeSet<String>,
    /// For each of these maps, the number of series that are ready in all partitions.
    ready_series: BTreeMap<MapId, usize>,
    metadata: M,
}

/// Answers other nodes from now on.
pub(super) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<read::ReadPage>(grid, net);
    gather::serve::<restore::StoreBlock>(grid, net);
}
