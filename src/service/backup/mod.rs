//! Backup and restore of a running cluster. The client stores the files, and parses only the lists in `metadata.json`:
//!
//! - `DIGEST.model`: the bytes of a model;
//! - `PARTITION.rows`: blocks of rows, window states, marks and watermarks as of one log position, each with a 4-byte length prefix;
//! - `metadata.json`: see [`Summary`].
//!
//! Outboxes are not saved, so a backup first waits for the events that are in the outboxes.
//!
//! Sources keep running. The backup has the splits that were open when it began, so a restored source misses no record; it may
//! repeat those of a split that was opened or closed during the backup.

mod read;
mod restore;

use std::collections::{BTreeMap, BTreeSet};

use embergrid_api::admin::{AbortRestore, Done};
use embergrid_base::types::{MapId, PartitionId, Result, Seq};
use embergrid_client::wire::v1::{BackupPiece, RestoreReply};
use embergrid_control::MetadataJson;
use embergrid_core::catalog::{Action, Command, RestoreStep};
use embergrid_net::Net;
use embergrid_node::runtime::Grid;
use futures_util::{
    FutureExt,
    stream::{BoxStream, try_unfold},
};
use serde::{Deserialize, Serialize};

use self::{read::Backup, restore::Restore};
use super::{Caller, Context, Handle, Service, access::Act, gather, stream};

const METADATA: &str = "metadata.json";
/// The format version of all these files.
const FORMAT: u32 = 18;

/// The content of `metadata.json`.
#[derive(Serialize, Deserialize)]
struct Summary<M = MetadataJson> {
    format: u32,
    /// A random id. An interrupted restore can resume only with the same backup.
    id: u64,
    /// An upper bound on the versions of all rows.
    seq: Seq,
    /// The number of partitions in the cluster, including the skipped ones.
    partitions: u16,
    /// The number of records in all files. A restore uses it to verify that it is complete.
    records: u64,
    /// The XXH3 checksum of each of the other files.
    files: BTreeMap<String, u64>,
    /// The partitions that were skipped.
    skipped_partitions: Vec<PartitionId>,
    /// The model versions whose files were skipped, as `name@1`.
    skipped_models: Vec<String>,
    /// The names of the maps whose features await a backfill.
    awaiting_backfill: BTreeSet<String>,
    /// For each map whose rolling features await one, the number of series that are ready in all partitions.
    ready_series: BTreeMap<MapId, usize>,
    /// The names of the maps with an erasure that had not reached its purge.
    partly_erased: BTreeSet<String>,
    metadata: M,
}

impl Service {
    /// Streams the files of a backup, as fast as the client reads them. With `skip_lost`, skips lost
    /// partitions and models instead of failing. The audit log records the backup when the stream ends.
    pub async fn backup(
        &self,
        caller: &Caller,
        skip_lost: bool,
    ) -> Result<BoxStream<'static, Result<BackupPiece>>> {
        let mut act = caller.begin("Admin/Backup", Action::Operate, "all maps")?;
        match Backup::begin(self.grid.clone(), caller.tenant(), skip_lost) {
            Ok(backup) => {
                read::await_deliveries(&self.grid).boxed().await;
                Ok(stream::until(try_unfold((backup, act), next_piece), caller.clone().ended()))
            }
            Err(error) => {
                act.end(Some(&error)).await;
                Err(error)
            }
        }
    }

    /// Restores a backup from its files. An interrupted restore can be repeated with the same backup, or aborted.
    pub async fn restore(
        &self,
        caller: &Caller,
        pieces: BoxStream<'static, Result<BackupPiece>>,
    ) -> Result<RestoreReply> {
        let act = caller.begin("Admin/Restore", Action::Operate, "all maps")?;
        let pieces = stream::until(pieces, caller.clone().ended());
        act.perform(Restore::new(self.grid.clone(), self.limits.model_bytes).run(pieces).boxed(), |_| {
            Vec::new()
        })
        .await
    }
}

impl Handle<AbortRestore> for Service {
    async fn handle(&self, _: &mut Context, _: AbortRestore) -> Result<Done> {
        self.grid.propose(Command::Restore(RestoreStep::Abort)).await.map(|_| Done {})
    }
}

/// Reads the next piece of a backup. Completes the audit record after the last piece or an error.
async fn next_piece((backup, mut act): (Backup, Act)) -> Result<Option<(BackupPiece, (Backup, Act))>> {
    let next = backup.next().await;
    if let Ok(Some((piece, backup))) = next {
        return Ok(Some((piece, (backup, act))));
    }
    act.end(next.as_ref().err()).await;
    next.map(|_| None)
}

/// Registers the handlers for backup and restore requests from other nodes.
pub(super) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<read::ReadPage>(grid, net);
    gather::serve::<restore::StoreBlock>(grid, net);
}
