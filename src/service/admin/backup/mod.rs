//! Backup and restore of a running cluster. The client stores the files, and parses only the lists in
//! `metadata.json`:
//!
//! - `DIGEST.model`: the bytes of a model;
//! - `PARTITION-PART.rows`: blocks of rows, window states (the summaries of events from which rolling
//!   features are read) and watermarks (how far sources have been applied), each with a 4-byte length prefix;
//! - `metadata.json`: the definitions, the users, the unfinished jobs, the ledger of erasures, and the
//!   checksums of the other files.
//!
//! All of them are as of one moment of the cluster.

mod abandoned;
mod capacity;
mod checklist;
mod incoming;
mod ledger;
mod read;
mod records;
mod restore;
mod verify;

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
};

use bytes::{Buf, Bytes};
use embergrid_catalog::{Accounts, Action, MapTarget};
use embergrid_client::wire::{
    LedgerFile,
    v1::{BackupPiece, RestoreReply, RestoreRequest},
};
use embergrid_control::MetadataJson;
use embergrid_core::backup::Block;
use embergrid_net::Net;
use embergrid_node::runtime::Grid;
use embergrid_types::{Error, MapId, PartitionId, Result, Seq, Timestamp, codec, shown_name};
use futures_util::{
    FutureExt, StreamExt,
    stream::{BoxStream, try_unfold},
};
use serde::{Deserialize, Serialize};

pub(crate) use self::abandoned::RunningRestores;
use self::{incoming::IncomingFiles, restore::Restore};
pub use self::{
    ledger::ledger_file,
    read::{Backup, BackupFile},
    verify::{Contents, Verification},
};
use crate::{
    access::{Act, Caller},
    peers::gather,
    service::Service,
    stream,
};

const METADATA: &str = "metadata.json";
/// The format version of all these files.
const FORMAT: u32 = 24;
const PIECE_BYTES: usize = 1 << 20;

/// The content of `metadata.json`.
#[derive(Serialize, Deserialize)]
struct Summary {
    format: u32,
    /// The time at which the backup began.
    taken_at: Timestamp,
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
    /// The names of the maps whose features await a backfill, the job that computes added features for stored
    /// rows.
    awaiting_backfill: BTreeSet<String>,
    /// For each map whose rolling features await a backfill, the number of series (aggregated values) that
    /// are ready in all partitions.
    ready_series: BTreeMap<MapId, usize>,
    /// The file that the client writes beside the backup.
    ledger: LedgerFile,
    metadata: MetadataJson,
    accounts: Accounts,
}

impl Summary {
    /// Parses the file, if this release has its format.
    fn parse(json: &[u8]) -> Result<Self> {
        #[derive(Deserialize)]
        struct Versioned {
            format: u32,
        }
        let unreadable = |error| invalid(METADATA, &format!("cannot be read: {error}"));
        match serde_json::from_slice(json).map_err(unreadable)? {
            Versioned { format: FORMAT } => serde_json::from_slice(json).map_err(unreadable),
            Versioned { format } => {
                Err(invalid(METADATA, &format!("has format {format}, but this release reads {FORMAT}"))
                    .hint("use the release that wrote it"))
            }
        }
    }
}

/// The number of the partition whose rows a file has.
fn partition_of(file: &str) -> Result<PartitionId> {
    let number = file.strip_suffix(".rows").and_then(|numbers| numbers.split_once('-')?.0.parse().ok());
    number.map(PartitionId).ok_or_else(|| invalid(file, "is not named after a partition"))
}

/// Takes the next block off the content of a file of rows; none at its end.
fn next_block(file: &str, content: &mut Bytes) -> Result<Option<Block>> {
    if content.is_empty() {
        return Ok(None);
    }

    let encoded = content
        .split_first_chunk()
        .and_then(|(length, rest)| rest.get(..u32::from_le_bytes(*length) as usize));
    let encoded = encoded.ok_or_else(|| invalid(file, "is truncated"))?;
    let block = codec::decode(encoded).map_err(|fault| invalid(file, &format!("is damaged: {fault}")))?;
    content.advance(size_of::<u32>() + encoded.len());
    Ok(Some(block))
}

fn invalid(file: &str, what: &str) -> Error {
    Error::invalid(format!("the file `{}` of the backup {what}", shown_name(file)))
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
        match Backup::begin(self.grid.clone(), caller.tenant(), skip_lost).boxed().await {
            Ok(backup) => {
                let sending = Sending { backup, file: BackupFile::default(), act };
                Ok(stream::until(try_unfold(sending, Sending::next_piece), caller.clone().ended()))
            }
            Err(error) => {
                act.end(Some(&error)).await;
                Err(error)
            }
        }
    }

    /// Restores a backup, or one of its maps, from its files. A restore that fails, or whose future is
    /// dropped, is undone.
    pub async fn restore(
        &self,
        caller: &Caller,
        requests: BoxStream<'static, Result<RestoreRequest>>,
    ) -> Result<RestoreReply> {
        let mut act = caller.begin("Admin/Restore", Action::Operate, "all maps")?;

        // The first request says whether only one map is restored, and under which name.
        let mut requests = stream::until(requests, caller.clone().ended()).peekable();
        let first = Pin::new(&mut requests).peek().await.and_then(|first| first.as_ref().ok());
        let target =
            first.filter(|first| !first.map.is_empty()).map(|RestoreRequest { map, new_name, .. }| {
                MapTarget { map: map.clone(), name: if new_name.is_empty() { map } else { new_name }.clone() }
            });
        if let Some(MapTarget { map, name }) = &target {
            act.set_subject(format!("map {} as {}", shown_name(map), shown_name(name)));
        }

        let files = IncomingFiles::new(&self.grid, requests.boxed(), self.limits.model_bytes);
        let restore = Restore::new(self.grid.clone(), &self.restores, files, target);
        let outcome = act.perform(restore.run().boxed(), restore::Outcome::audit_details).await?;
        Ok(outcome.reply)
    }
}

/// A backup that is streamed to a client.
struct Sending {
    backup: Backup,
    /// The part of the current file that has not been sent.
    file: BackupFile,
    act: Act,
}

impl Sending {
    /// Completes the audit record after the last piece or an error.
    async fn next_piece(mut self) -> Result<Option<(BackupPiece, Self)>> {
        if self.file.content.is_empty() {
            self.file = BackupFile::default();
            match self.backup.next_file().await {
                Ok(Some(file)) => self.file = file,
                end => {
                    self.act.end(end.as_ref().err()).await;
                    return end.map(|_| None);
                }
            }
        }

        let data = self.file.content.split_to(self.file.content.len().min(PIECE_BYTES));
        Ok(Some((BackupPiece { file: self.file.name.clone(), data }, self)))
    }
}

/// Registers the handler for the restore requests from other nodes.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<records::StoreBlock>(grid, net);
}
