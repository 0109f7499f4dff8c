//! Restores a backup. Rows go to the partitions of their keys, so the cluster may have any size.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::{Buf, BytesMut};
use embergrid_base::types::{Error, MapId, PartitionId, Result, Seq, codec};
use embergrid_client::wire::v1::{BackupPiece, RestoreReply};
use embergrid_control::MetadataJson;
use embergrid_core::{
    catalog::{Command, RestoreStep},
    partition::{Watermark, restored_partitions},
    store::Record,
};
use embergrid_node::{
    budget::{Owner, Reservation, Tenant},
    runtime::{Block, Grid},
};
use futures_util::{TryStreamExt, future::join_all, stream::BoxStream};
use serde::{Deserialize, Serialize, de::IgnoredAny};

use super::{FORMAT, METADATA, Summary};
use crate::{
    gather::{PartitionRequest, Parts, RETRY_FOR, gather},
    replication,
};

/// The size limit of a block, and of the metadata, unless that of a model is higher.
const MAX_BYTES: usize = 8 << 20;

/// A request to primaries to store their rows of a block.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoreBlock {
    block: Block,
    /// The partition that has saved the block, if the backup has as many partitions as this cluster.
    origin: Option<PartitionId>,
}

impl StoreBlock {
    /// Each record with each partition that gets it.
    fn placed(&self, grid: &Grid) -> impl Iterator<Item = (PartitionId, &Record)> {
        let count = grid.partition_count();
        self.block.rows.iter().flat_map(move |row| {
            restored_partitions(self.block.table, row, self.origin, count)
                .map(move |at| (PartitionId(at), row))
        })
    }
}

impl PartitionRequest for StoreBlock {
    const NAME: &'static str = "server.restore";
    type Part = ();

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<()> {
        let mut shares = BTreeMap::<_, Vec<_>>::new();
        for (partition, row) in self.placed(grid) {
            shares.entry(partition).or_default().push(row.clone());
        }
        join_all(partitions.into_iter().map(|partition| {
            let block =
                Block { table: self.block.table, rows: shares.remove(&partition).unwrap_or_default() };
            async move { (partition, grid.restore_block(partition, block).await) }
        }))
        .await
    }
}

/// A restore in progress.
pub(crate) struct Restore {
    grid: Grid,
    model_bytes: usize,
    /// The name of the file being received, and its unprocessed bytes.
    file: String,
    buffer: BytesMut,
    /// The memory reservation for the buffer's peak size.
    memory: Reservation,
    /// The backup's id, once the restore has begun.
    backup: Option<u64>,
    /// Whether the backup has as many partitions as this cluster.
    has_same_partitions: bool,
    /// The record count from the metadata.
    expected: u64,
    records: u64,
    reply: RestoreReply,
}

impl Restore {
    pub(crate) fn new(grid: Grid, model_bytes: usize) -> Self {
        Restore {
            memory: grid.budget().reservation(Owner::Requests, Tenant::ANONYMOUS),
            grid,
            model_bytes,
            file: String::new(),
            buffer: BytesMut::new(),
            backup: None,
            has_same_partitions: false,
            expected: 0,
            records: 0,
            reply: RestoreReply::default(),
        }
    }

    /// Consumes all pieces, and counts the rows. Stops if another client aborts the restore.
    pub(crate) async fn run(
        mut self,
        mut pieces: BoxStream<'static, Result<BackupPiece>>,
    ) -> Result<RestoreReply> {
        let mut catalog = self.grid.follow();
        loop {
            let backup = self.backup;
            let closed = async { drop(catalog.wait_for(|catalog| catalog.restoring != backup).await) };
            let step = async {
                let Some(piece) = pieces.try_next().await? else { return Ok(false) };
                self.take(piece).await.map(|()| true)
            };
            let has_more = tokio::select! {
                biased;
                () = closed, if backup.is_some() => {
                    return Err(Error::conflict("another client has aborted or finished this restore"));
                }
                has_more = step => has_more?,
            };
            if !has_more {
                return self.finish().await;
            }
        }
    }

    async fn take(&mut self, piece: BackupPiece) -> Result<()> {
        if piece.first {
            self.end_file().await?;
            self.file = piece.file;
        }
        let bytes = self.buffer.len() + piece.data.len();
        if bytes > self.model_bytes.max(MAX_BYTES) {
            return Err(self
                .invalid("is too long")
                .hint("the size limit for a model is `server.model_bytes`"));
        }
        self.memory.grow_to(bytes)?;
        self.buffer.extend_from_slice(&piece.data);
        while self.backup.is_some()
            && let Some(block) = self.next_block()?
        {
            self.store(block).await?;
        }
        Ok(())
    }

    /// Completes the restore after the last piece.
    async fn finish(mut self) -> Result<RestoreReply> {
        self.end_file().await?;
        if self.backup.is_none() || self.expected != self.records {
            return Err(
                Error::invalid("not all files of the backup have arrived").hint("run the restore again")
            );
        }
        self.grid.propose(Command::Restore(RestoreStep::End)).await?;
        Ok(self.reply)
    }

    async fn end_file(&mut self) -> Result<()> {
        let bytes = self.buffer.split().freeze();
        match self.file.as_str() {
            _ if bytes.is_empty() => Ok(()),
            METADATA => self.begin(&bytes).await,
            file if file.ends_with(".model") => self.grid.keep_model_bytes(bytes).await,
            _ => Err(self.invalid("is truncated or out of order")),
        }
    }

    async fn begin(&mut self, json: &[u8]) -> Result<()> {
        let unreadable = |error| self.invalid(&format!("cannot be read: {error}"));
        let Summary::<IgnoredAny> { format, .. } = serde_json::from_slice(json).map_err(unreadable)?;
        if format != FORMAT {
            return Err(self
                .invalid(&format!("has format {format}, but this release reads {FORMAT}"))
                .hint("restore it with the release that wrote it"));
        }
        let Summary {
            id,
            seq,
            partitions,
            records,
            skipped_models,
            ready_series,
            metadata: MetadataJson(mut metadata),
            ..
        } = serde_json::from_slice(json).map_err(unreadable)?;
        let later_steps = [metadata.split_off_finished_files(id), metadata.split_off_revisions(id)];
        if self.grid.catalog().restoring != Some(id) {
            let begin = RestoreStep::Begin { backup: id, metadata: Box::new(metadata), ready_series };
            let begin = Command::Restore(begin);
            self.grid.try_restore(&begin, &skipped_models).await?;
            self.raise_versions(seq).await?;
            self.grid.propose(begin).await?;
        }
        for step in later_steps.into_iter().flatten() {
            self.grid.propose(Command::Restore(step)).await?;
        }
        (self.backup, self.expected) = (Some(id), records);
        self.has_same_partitions = partitions == self.grid.partition_count();
        Ok(())
    }

    /// Raises the row versions, and waits until every primary is in its new generation. Rows stored earlier
    /// would be dropped with the old generation.
    async fn raise_versions(&self, seq: Seq) -> Result<()> {
        self.grid.propose(Command::Restore(RestoreStep::RaiseVersions(seq))).await?;
        let catalog = self.grid.catalog();
        let wanted = || catalog.configurations().iter().map(|held| held.generation);
        let raised = async {
            while !replication::progress(&self.grid)
                .await
                .values()
                .map(|account| account.position.generation)
                .eq(wanted())
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let late = |_| {
            Error::unavailable("some partitions are not responding")
                .hint("run the restore again when the cluster is healthy")
        };
        tokio::time::timeout(2 * RETRY_FOR, raised).await.map_err(late)
    }

    fn next_block(&mut self) -> Result<Option<Block>> {
        let Some((length, rest)) = self.buffer.split_first_chunk() else { return Ok(None) };
        let Some(encoded) = rest.get(..u32::from_le_bytes(*length) as usize) else { return Ok(None) };
        let block = codec::decode(encoded).map_err(|fault| self.invalid(&format!("is damaged: {fault}")))?;
        self.buffer.advance(length.len() + encoded.len());
        Ok(Some(block))
    }

    async fn store(&mut self, mut block: Block) -> Result<()> {
        self.records += block.rows.len() as u64;
        if block.table == MapId::WATERMARKS {
            let catalog = self.grid.catalog();
            let is_open = |split| catalog.sources().values().any(|source| source.splits.contains_key(&split));
            block.rows.retain(|row| Watermark::split(row).is_some_and(is_open));
        } else if block.table < MapId::HIDDEN {
            let now = self.grid.time_of_day();
            let expired = block.rows.iter().filter(|row| row.expires_at().is_some_and(|at| at <= now));
            self.reply.rows += block.rows.len() as u64;
            // A latest row that is due may only turn silent.
            if self.grid.catalog().map_by_id(block.table).is_none_or(|map| map.latest_of.is_none()) {
                self.reply.expired += expired.count() as u64;
            }
        }
        let request =
            StoreBlock { block, origin: self.has_same_partitions.then(|| self.origin()).transpose()? };
        let partitions: BTreeSet<_> = request.placed(&self.grid).map(|(partition, _)| partition).collect();
        gather(&self.grid, &request, partitions, |_, ()| {}).await
    }

    /// The partition of the present file.
    fn origin(&self) -> Result<PartitionId> {
        let number = self.file.strip_suffix(".rows").and_then(|number| number.parse::<u16>().ok());
        let number = number.filter(|number| *number < self.grid.partition_count());
        number.map(PartitionId).ok_or_else(|| self.invalid("is not named after a partition"))
    }

    fn invalid(&self, what: &str) -> Error {
        Error::invalid(format!("the file `{}` of the backup {what}", self.file.escape_debug()))
    }
}
