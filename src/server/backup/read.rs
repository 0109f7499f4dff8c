//! Takes a backup: one partition after the other, as fast as the client reads.

use std::collections::BTreeSet;

use bytes::Bytes;
use embergrid_base::types::{Digest, Error, PartitionId, Result, Seq};
use embergrid_client::wire::v1::BackupPiece;
use embergrid_node::{
    net::codec,
    runtime::{BackupCursor, BackupPage, Grid},
};
use serde::{Deserialize, Serialize};

use super::{FORMAT, METADATA, Summary};
use crate::server::gather::{PartitionRequest, Parts, gather};

const PIECE_BYTES: usize = 1 << 20;

/// Asks a primary for a page of its snapshot.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct ReadPage(Option<BackupCursor>);

impl PartitionRequest for ReadPage {
    const NAME: &'static str = "server.backup";
    type Part = BackupPage;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<BackupPage> {
        let mut parts = Vec::new();
        for partition in partitions {
            parts.push((partition, grid.backup_page(partition, self.0).await));
        }
        parts
    }
}

/// A backup under way.
pub(in crate::server) struct Backup {
    grid: Grid,
    summary: Summary,
    /// Those that are left.
    models: BTreeSet<Digest>,
    /// The partition that is being read, how far that is, and its records so far.
    partition: PartitionId,
    cursor: Option<BackupCursor>,
    records: u64,
    /// What is read and not sent.
    rest: BackupPiece,
}

impl Backup {
    pub(in crate::server) fn begin(grid: Grid) -> Result<Self> {
        let catalog = grid.catalog();
        if catalog.restoring.is_some() {
            return Err(
                Error::conflict("a backup is being restored").hint("finish `embergrid restore` first")
            );
        }
        let summary = Summary {
            format: FORMAT,
            id: fastrand::u64(..),
            seq: Seq(0),
            records: 0,
            metadata: catalog.metadata(),
        };
        let models = catalog.model_versions().map(|version| version.digest).collect();
        Ok(Backup {
            grid,
            summary,
            models,
            partition: PartitionId(0),
            cursor: None,
            records: 0,
            rest: BackupPiece::default(),
        })
    }

    /// The next piece; none after the last.
    pub(in crate::server) async fn next(mut self) -> Result<Option<(BackupPiece, Self)>> {
        if self.rest.data.is_empty() {
            self.rest = match self.models.pop_first() {
                Some(digest) => whole(format!("{digest}.model"), self.grid.model_bytes(digest).await?),
                None if self.partition.0 < self.grid.partition_count() => self.read_rows().await?,
                None if self.rest.file == METADATA => return Ok(None),
                None => self.summarize()?,
            };
        }
        let data = self.rest.data.split_to(self.rest.data.len().min(PIECE_BYTES));
        let piece =
            BackupPiece { file: self.rest.file.clone(), first: std::mem::take(&mut self.rest.first), data };
        Ok(Some((piece, self)))
    }

    async fn read_rows(&mut self) -> Result<BackupPiece> {
        let (mut found, mut data, partition) = (None, Vec::new(), self.partition);
        gather(&self.grid, &ReadPage(self.cursor.take()), [partition], |_, page| found = Some(page)).await?;
        let BackupPage { is_first, seq, next } =
            found.ok_or_else(|| Error::internal("a partition has not answered"))?;
        if is_first {
            self.records = 0;
        }
        if let Some((block, cursor)) = next {
            let encoded = codec::encode(&block)?;
            data = [&(encoded.len() as u32).to_le_bytes()[..], &encoded].concat();
            self.records += block.rows.len() as u64;
            self.cursor = Some(cursor);
        } else {
            self.summary.seq = self.summary.seq.max(seq);
            self.summary.records += self.records;
            self.partition.0 += 1;
        }
        Ok(BackupPiece { file: format!("{:04}.rows", partition.0), first: is_first, data: data.into() })
    }

    fn summarize(&self) -> Result<BackupPiece> {
        if self.grid.catalog().metadata() != self.summary.metadata {
            return Err(Error::conflict("maps, models, bindings or jobs have changed during the backup")
                .hint("take it again"));
        }
        let json = serde_json::to_vec(&self.summary)
            .map_err(|error| Error::internal(format!("{METADATA}: {error}")))?;
        Ok(whole(METADATA.to_owned(), json.into()))
    }
}

fn whole(file: String, data: Bytes) -> BackupPiece {
    BackupPiece { file, first: true, data }
}
