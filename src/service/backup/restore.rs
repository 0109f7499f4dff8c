//! Restores a backup. Rows go to the partitions of their keys, so the cluster may have any size. Watermarks go back to the
//! partition that they came from.

use std::{collections::BTreeSet, time::Duration};

use bytes::{Buf, BytesMut};
use embergrid_base::types::codec;
use embergrid_base::{
    topology::partition_of_packed,
    types::{Error, MapId, PartitionId, Result, Seq},
};
use embergrid_client::wire::v1::{BackupPiece, RestoreReply};
use embergrid_control::MetadataJson;
use embergrid_core::{
    catalog::{Command, RestoreStep},
    partition::Watermark,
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
pub(super) struct StoreBlock(Block);

impl PartitionRequest for StoreBlock {
    const NAME: &'static str = "server.restore";
    type Part = ();

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<()> {
        let mut shares = vec![Vec::new(); usize::from(grid.partition_count())];
        if self.0.table == MapId::WATERMARKS {
            // The request is sent to their partition alone.
            for partition in &partitions {
                if let Some(share) = shares.get_mut(usize::from(partition.0)) {
                    share.clone_from(&self.0.rows);
                }
            }
        } else {
            for row in &self.0.rows {
                shares[usize::from(partition_of_packed(row.key(), grid.partition_count()).0)]
                    .push(row.clone());
            }
        }
        join_all(
            partitions.into_iter().map(|partition| {
                let rows = shares.get_mut(usize::from(partition.0)).map(std::mem::take).unwrap_or_default();
                async move {
                    (partition, grid.restore_block(partition, Block { table: self.0.table, rows }).await)
                }
            }),
        )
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

    async fn store(&mut self, block: Block) -> Result<()> {
        self.records += block.rows.len() as u64;
        if block.table == MapId::WATERMARKS {
            return self.store_watermarks(block).await;
        }
        let count = self.grid.partition_count();
        let partitions: BTreeSet<_> =
            block.rows.iter().map(|row| partition_of_packed(row.key(), count)).collect();
        if block.table < MapId::HIDDEN {
            let now = self.grid.time_of_day();
            let expired = block.rows.iter().filter(|row| row.expires_at().is_some_and(|at| at <= now));
            self.reply.rows += block.rows.len() as u64;
            self.reply.expired += expired.count() as u64;
        }
        gather(&self.grid, &StoreBlock(block), partitions, |_, ()| {}).await
    }

    /// Stores the watermarks of open splits in the partition of the present file. With another partition count, no split is open.
    async fn store_watermarks(&mut self, mut block: Block) -> Result<()> {
        let catalog = self.grid.catalog();
        block.rows.retain(|row| {
            Watermark::split(row).is_some_and(|split| {
                catalog.sources().values().any(|source| source.splits.contains_key(&split))
            })
        });
        if block.rows.is_empty() {
            return Ok(());
        }
        let number = self.file.strip_suffix(".rows").and_then(|number| number.parse::<u16>().ok());
        let number = number.filter(|number| *number < catalog.partition_count);
        let partition = PartitionId(number.ok_or_else(|| self.invalid("is not named after a partition"))?);
        gather(&self.grid, &StoreBlock(block), BTreeSet::from([partition]), |_, ()| {}).await
    }

    fn invalid(&self, what: &str) -> Error {
        Error::invalid(format!("the file `{}` of the backup {what}", self.file.escape_debug()))
    }
}
