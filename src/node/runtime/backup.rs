//! One node's part in a backup or a restore.
//!
//! A backup reads each partition at its primary. The first call takes a snapshot of the partition, which
//! stays open here while later calls read it page by page. A restore stores the model files, checks the
//! metadata in a dry run, and writes the rows back block by block.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use bytes::Bytes;
use embergrid_base::row::RowRef;
use embergrid_catalog::{Catalog, Command};
use embergrid_core::{
    partition::{JobWork, Part, Snapshot, View, Watermark, is_saved},
    store::Record,
};
use embergrid_types::{Digest, Error, MapId, PartitionId, Result, Seq, cold_sort_by_key};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::{Grid, driver::Message, models};

/// A snapshot is dropped after this long without a read.
const IDLE_US: u64 = 30_000_000;
/// The maximum number of open snapshots. Each keeps overwritten rows in memory.
const MAX_OPEN: usize = 8;

/// Records of one table of a partition. Besides the table of a map's rows, there are hidden ones: for the
/// *window states* (the summaries of past events behind rolling features), and for the *watermarks* that
/// record which events and which records of source connectors have been applied.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Block {
    /// The map, or the hidden table.
    pub table: MapId,
    /// The rows.
    pub rows: Vec<Record>,
}

/// Identifies the next page of a snapshot.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct BackupCursor {
    snapshot: u64,
    page: usize,
}

/// A part of a partition's snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub struct BackupPage {
    /// Whether this is the partition's first page. A change of primary restarts the partition with another
    /// first page.
    pub is_first: bool,
    /// The last entry in the snapshot.
    pub seq: Seq,
    /// For each map with rolling features, the number of *series* (aggregated values in a window state) that
    /// are complete, and await no backfill. Only the first page has them.
    pub ready_series: BTreeMap<MapId, usize>,
    /// The rows and the cursor of the next page; `None` at the end.
    pub next: Option<(Block, BackupCursor)>,
}

/// The snapshots that backups are reading.
#[derive(Default)]
pub(super) struct OpenSnapshots(Mutex<HashMap<u64, OpenSnapshot>>);

#[derive(Default)]
struct OpenSnapshot {
    seq: Seq,
    ready_series: BTreeMap<MapId, usize>,
    blocks: Vec<Block>,
    read_us: u64,
}

impl OpenSnapshots {
    pub(super) fn expire(&self, now_us: u64) {
        self.0.lock().retain(|_, open| now_us < open.read_us + IDLE_US);
    }

    fn open(&self, snapshot: Snapshot, now_us: u64) -> BackupCursor {
        let mut open = OpenSnapshot { read_us: now_us, ..OpenSnapshot::default() };
        for part in snapshot.parts {
            match part {
                Part::Begin { at, definitions, .. } => {
                    open.seq = at.seq;
                    open.ready_series = definitions.iter().map(|(map, one)| (*map, one.ready)).collect();
                }
                Part::Rows { map, mut rows } if map.is_backed_up() => {
                    rows.retain(|row| is_saved(map, row));
                    if !rows.is_empty() {
                        open.blocks.push(Block { table: map, rows });
                    }
                }
                _ => {}
            }
        }

        // Sort by descending id. A *latest map*, which holds the newest event of each entity of a parent map,
        // has a higher id than that parent, and the restore of one map needs its rows first.
        cold_sort_by_key(&mut open.blocks, |block| u32::MAX - block.table.0);

        let cursor = BackupCursor { snapshot: fastrand::u64(..), page: 0 };
        self.0.lock().insert(cursor.snapshot, open);
        cursor
    }

    fn read(&self, cursor: BackupCursor, now_us: u64) -> Option<BackupPage> {
        let mut all = self.0.lock();
        let open = all.get_mut(&cursor.snapshot)?;
        open.read_us = now_us;

        let next = open
            .blocks
            .get(cursor.page)
            .map(|block| (block.clone(), BackupCursor { page: cursor.page + 1, ..cursor }));
        let ready_series = std::mem::take(&mut open.ready_series);
        let page = BackupPage { is_first: cursor.page == 0, seq: open.seq, ready_series, next };

        if page.next.is_none() {
            all.remove(&cursor.snapshot);
        }
        Some(page)
    }
}

impl Grid {
    /// Reads a page of the snapshot of a partition that this node leads. A missing or unknown cursor starts a
    /// new snapshot.
    pub async fn backup_page(
        &self,
        partition: PartitionId,
        cursor: Option<BackupCursor>,
    ) -> Result<BackupPage> {
        let shared = &self.inner.shared;
        let backups = &self.inner.backups;
        if let Some(page) = cursor.and_then(|cursor| backups.read(cursor, self.mono_us())) {
            return Ok(page);
        }

        if backups.0.lock().len() >= MAX_OPEN {
            return Err(Error::overloaded("too many backups are in progress").hint("wait for one to finish"));
        }

        let reader = shared.read(partition, |reader| reader.begun().map(|()| reader.clone()))?;
        let (sender, snapshot) = oneshot::channel();
        shared.post(partition, Message::Snapshot(partition, sender));
        let gone = || Error::unavailable(format!("partition {partition} has left this node"));
        let snapshot = snapshot.await.ok().flatten().ok_or_else(gone)?;
        // The node must still hold the primary's lease, or the snapshot might be outdated.
        reader.check(self.mono_us())?;

        backups.read(backups.open(snapshot, self.mono_us()), self.mono_us()).ok_or_else(gone)
    }

    /// Returns a model file.
    pub async fn model_bytes(&self, digest: Digest) -> Result<Bytes> {
        self.inner.control.fetch(digest).await
    }

    /// Stores a model file that a restore is about to refer to.
    pub async fn keep_model_bytes(&self, bytes: Bytes) -> Result<()> {
        self.inner.control.blobs().put(bytes).await.map(drop)
    }

    /// A dry run of the commands that restore a backup's metadata. Checks that the cluster can take it, the
    /// bindings compile, and the new models load, except those that the backup has skipped.
    pub async fn try_restore(&self, commands: &[Command], skipped: &[String]) -> Result<()> {
        let before = self.catalog();
        let mut catalog = Catalog::clone(&self.catalog());
        commands.iter().try_for_each(|command| catalog.apply(command).map(drop))?;
        View::compile(&catalog)?;

        let new_versions = catalog
            .model_versions()
            .filter(|version| before.model_version(&version.name, version.version).is_err());
        for version in new_versions {
            let name = format!("{}@{}", version.name, version.version);
            if !skipped.contains(&name) {
                let loaded = models::load(&self.inner.control, &self.inner.options.engine, version).await;
                loaded.map_err(|error| error.within(format_args!("model {name}")))?;
            }
        }
        Ok(())
    }

    /// Stores rows of a backup in a partition that this node leads.
    pub async fn restore_block(&self, partition: PartitionId, Block { table, rows }: Block) -> Result<()> {
        let view = self.view();
        let undefined = || Error::invalid("the backup has rows of a map that it does not define");
        let owner = if table == MapId::WATERMARKS {
            // Submitted work must name a map, but watermarks belong to none. Use the map into which the
            // source of the first watermark writes.
            let split = rows.first().and_then(Watermark::split).and_then(|split| view.splits.get(&split));
            split.ok_or_else(undefined)?.map
        } else {
            table.owner()
        };
        let map = Arc::clone(view.maps.get(&owner).ok_or_else(undefined)?);

        // Rows and watermarks are restored as they are. Any other table must hold window states.
        let work = if table == MapId::WATERMARKS {
            JobWork::RestoreRows(table, rows)
        } else if table == owner || table == owner.delivery_watermarks() {
            if table == owner
                && let Some(schema) = map.map.schema()
            {
                rows.iter().try_for_each(|row| RowRef::trusted(schema, row.value()).map(drop))?;
            }
            JobWork::RestoreRows(table, rows)
        } else {
            let id = map.plans().map(|(id, _)| id).find(|id| id.window_states() == table);
            JobWork::RestoreWindowStates(id.ok_or_else(undefined)?, rows)
        };

        self.inner.shared.submit_work(partition, map, work).await.map(drop)
    }
}
