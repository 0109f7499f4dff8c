//! Turns the files of rows of a backup into the blocks that this cluster stores, and stores them.
//!
//! A restore makes two passes over these files: one to check and measure the blocks, and one to store them.
//! In both, a [`RecordPass`] gives the records the ids of this cluster, and applies the erasures that they
//! owe. The blocks go to the partitions of their keys, so the cluster may have any size.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_base::row::RowRef;
use embergrid_catalog::{Catalog, OwedErasures, Restoring, SavedPosition};
use embergrid_core::{
    backup::Block,
    partition::{Renumbering, SavedRecordEraser, View, restored_partitions, saved_position},
    store::Record,
};
use embergrid_node::runtime::Grid;
use embergrid_types::{Error, JobId, MapId, PartitionId, Result, Seq, Timestamp};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::{BackupFile, invalid, next_block, partition_of};
use crate::peers::gather::{PartitionRequest, Parts, gather};

/// A request to primaries to store their rows of a block.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoreBlock {
    block: Block,
    /// The partition that has saved the block, if the backup has as many partitions as this cluster.
    backup_partition: Option<PartitionId>,
}

impl StoreBlock {
    /// Each record with each partition that gets it.
    pub(super) fn placed(&self, grid: &Grid) -> impl Iterator<Item = (PartitionId, &Record)> {
        let count = grid.partition_count();
        self.block.rows.iter().flat_map(move |row| {
            restored_partitions(self.block.table, row, self.backup_partition, count)
                .map(move |at| (PartitionId(at), row))
        })
    }

    /// Returns when all records are committed.
    pub(super) async fn store(&self, grid: &Grid) -> Result<()> {
        let partitions: BTreeSet<_> = self.placed(grid).map(|(partition, _)| partition).collect();
        gather(grid, self, partitions, |_, ()| {}).await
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

/// The figures that the metadata of a backup states about its records.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    pub(super) partitions: u16,
    pub(super) records: u64,
    /// The highest row version.
    pub(super) seq: Seq,
}

/// The findings of a complete pass.
#[derive(Debug, Default)]
pub(super) struct Totals {
    /// The restored rows, those of them that have expired, and the rows that erasures have left out.
    pub(super) rows: u64,
    pub(super) expired: u64,
    pub(super) erased_rows: u64,
    /// The positions of update jobs, by the ids and the partitions of the backup.
    pub(super) positions: BTreeMap<JobId, BTreeMap<PartitionId, SavedPosition>>,
}

/// One pass over the files of rows, in the order of their names.
pub(super) struct RecordPass {
    /// A catalog in which the restore is open, and its compiled form.
    catalog: Arc<Catalog>,
    view: Arc<View>,
    restoring: Arc<Restoring>,
    extent: Extent,
    now: Timestamp,
    /// The partition that has saved the last file.
    partition: PartitionId,
    /// Adapts that partition's records to this cluster, if only one map is restored.
    renumbering: Renumbering,
    eraser: SavedRecordEraser,
    /// The records that have arrived.
    records: u64,
    totals: Totals,
}

impl RecordPass {
    pub(super) fn new(
        catalog: Arc<Catalog>,
        view: Arc<View>,
        extent: Extent,
        owed: &OwedErasures,
        now: Timestamp,
    ) -> Result<Self> {
        Ok(RecordPass {
            restoring: catalog.restoring.clone().ok_or_else(|| Error::conflict("the restore was aborted"))?,
            eraser: SavedRecordEraser::new(&view, owed)?,
            catalog,
            view,
            extent,
            now,
            partition: PartitionId(0),
            renumbering: Renumbering::new(extent.seq),
            records: 0,
            totals: Totals::default(),
        })
    }

    /// Decodes and checks the next file, and returns the blocks that can be stored now.
    pub(super) fn read(&mut self, file: BackupFile) -> Result<Vec<StoreBlock>> {
        let BackupFile { name, mut content } = file;
        let partition = partition_of(&name)?;
        if partition.0 >= self.extent.partitions {
            return Err(invalid(&name, "is not named after a partition"));
        }

        let mut ready = Vec::new();
        if partition != self.partition {
            ready = self.end_partition()?;
            self.partition = partition;
        }

        while let Some(block) = next_block(&name, &mut content)? {
            self.records += block.rows.len() as u64;
            let Some(Block { table, rows }) = self.adapt(&name, block)? else { continue };
            let rows = self.eraser.apply(table, rows)?;
            ready.push(self.release(Block { table, rows }));
        }
        Ok(ready)
    }

    /// Returns the last blocks, and the findings.
    ///
    /// # Errors
    /// `invalid` unless as many records have arrived as the metadata counts.
    pub(super) fn finish(mut self) -> Result<(Vec<StoreBlock>, Totals)> {
        if self.records != self.extent.records {
            return Err(
                Error::invalid("not all files of the backup have arrived").hint("run the restore again")
            );
        }
        let last = self.end_partition()?;
        Ok((last, Totals { erased_rows: self.eraser.removed_rows(), ..self.totals }))
    }

    fn end_partition(&mut self) -> Result<Vec<StoreBlock>> {
        self.renumbering = Renumbering::new(self.extent.seq);
        let held = self.eraser.end_partition()?;
        Ok(held.into_iter().map(|(table, rows)| self.release(Block { table, rows })).collect())
    }

    /// A block of `file` with the ids of this cluster; none if no partition stores it.
    fn adapt(&mut self, file: &str, mut block: Block) -> Result<Option<Block>> {
        if block.table == MapId::JOB_POSITIONS {
            for record in &block.rows {
                let (job, position) = saved_position(record)?;
                self.totals.positions.entry(job).or_default().insert(self.partition, position);
            }
            return Ok(None);
        }

        if let Some(restored) = &self.restoring.map {
            let renumbered = self.renumbering.apply(restored, &self.view, block.table, block.rows)?;
            let Some((table, rows)) = renumbered else { return Ok(None) };
            block = Block { table, rows };
        } else if block.table == MapId::WATERMARKS {
            block.drop_stale(&self.view);
            return Ok(Some(block));
        }

        let Some(map) = self.catalog.map_by_id(block.table.owner()) else {
            return Err(invalid(file, "has rows of a map that the backup does not define"));
        };
        if block.table == map.id
            && let Some(schema) = map.schema()
            && block.rows.iter().any(|row| RowRef::trusted(schema, row.value()).is_err())
        {
            return Err(invalid(file, &format!("has a row that does not fit the map `{}`", map.name)));
        }
        Ok(Some(block))
    }

    /// Counts the rows of a block that is ready to be stored.
    fn release(&mut self, block: Block) -> StoreBlock {
        if let Some(map) = self.catalog.map_by_id(block.table) {
            self.totals.rows += block.rows.len() as u64;
            // A latest map has the newest event of each entity. One of its rows may stay after its expiry
            // time, so it is not counted as expired. Nor is a row of an archived map, which stays until it is
            // archived.
            if map.latest_of.is_none() && map.archive.is_none() {
                let has_expired = |row: &&Record| row.expires_at().is_some_and(|at| at <= self.now);
                self.totals.expired += block.rows.iter().filter(has_expired).count() as u64;
            }
        }

        let has_same_partitions = self.extent.partitions == self.catalog.partition_count;
        StoreBlock { block, backup_partition: has_same_partitions.then_some(self.partition) }
    }
}
