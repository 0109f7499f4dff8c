//! Takes a backup of a running cluster, one file at a time and only as fast as the client reads.
//!
//! [`Backup::next_file`] yields the models, then the rows of one partition after the other, and last the
//! metadata with the checksums of all other files. The rows come page by page from a snapshot at the
//! partition's primary. Writes go on meanwhile, so each partition is consistent in itself, but is saved at
//! its own moment.
//!
//! A partition keeps the events that it has yet to deliver to other partitions in an *outbox*. Outboxes are
//! not saved, so a backup first waits for them to drain.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use embergrid_catalog::{Catalog, supervisor::MemoryOwner};
use embergrid_control::MetadataJson;
use embergrid_core::partition::MapView;
use embergrid_node::{
    budget::{Reservation, Tenant},
    runtime::{BackupCursor, BackupPage, Grid},
};
use embergrid_types::{Class, Digest, Error, MapId, PartitionId, Result, Seq, codec};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{FORMAT, METADATA, Summary};
use crate::{
    admin::replication,
    peers::gather::{PartitionRequest, Parts, gather},
};

/// A file of rows ends with the block that reaches this size. So every file can be held in memory, and stored
/// with one request.
const PART_BYTES: usize = 4 << 20;
const SKIP_LOST: &str = "`embergrid backup --skip-lost` backs up everything else";
/// The longest wait for the outboxes, and the pause between two polls.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const DRAIN_PAUSE: Duration = Duration::from_millis(20);

/// A request to a primary for one page of its snapshot.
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

/// One file of a backup.
#[derive(Debug, Default)]
pub struct BackupFile {
    /// The file's name.
    pub name: String,
    /// The file's content.
    pub content: Bytes,
}

/// A backup in progress. It checks no grants.
pub struct Backup {
    grid: Grid,
    tenant: Tenant,
    skips_lost: bool,
    summary: Summary,
    /// The models that remain to be read, with their sizes in bytes.
    models: BTreeMap<Digest, u64>,
    /// The current partition, the position within it, and the numbers of its records and files so far.
    partition: PartitionId,
    cursor: Option<BackupCursor>,
    records: u64,
    parts: u32,
    /// The memory of the last file, until the next one is asked for.
    file_memory: Option<Reservation>,
    is_over: bool,
}

impl Backup {
    /// Takes the definitions, and waits briefly for the events in outboxes. With `skips_lost`, lost
    /// partitions and models are left out.
    ///
    /// # Errors
    /// `conflict` during a restore.
    pub async fn begin(grid: Grid, tenant: Tenant, skips_lost: bool) -> Result<Self> {
        let catalog = grid.catalog();
        if let Some(open) = &catalog.restoring {
            return Err(Error { class: Class::Conflict, ..open.refusal() });
        }

        let summary = Summary {
            format: FORMAT,
            id: fastrand::u64(..),
            taken_at: grid.time_of_day(),
            seq: Seq(0),
            partitions: grid.partition_count(),
            records: 0,
            files: BTreeMap::new(),
            skipped_partitions: Vec::new(),
            skipped_models: Vec::new(),
            awaiting_backfill: grid
                .view()
                .maps
                .values()
                .filter(|map| has_unready_windows(map))
                .map(|map| map.map.name.clone())
                .collect(),
            ready_series: BTreeMap::new(),
            partly_erased: partly_erased(&catalog).collect(),
            metadata: MetadataJson(catalog.metadata()),
            accounts: catalog.accounts(),
        };

        let models = catalog.blobs().map(|(_, blob)| (blob.digest, blob.bytes)).collect();
        await_deliveries(&grid).await;
        Ok(Backup {
            grid,
            tenant,
            skips_lost,
            summary,
            models,
            partition: PartitionId(0),
            cursor: None,
            records: 0,
            parts: 0,
            file_memory: None,
            is_over: false,
        })
    }

    /// Reads the next file; none after the last, which is the metadata.
    ///
    /// # Errors
    /// `unavailable` if a partition or a model cannot be read; `conflict` if definitions have changed since
    /// the backup began.
    pub async fn next_file(&mut self) -> Result<Option<BackupFile>> {
        while !self.is_over {
            let model = self.models.pop_first();
            self.file_memory = None;
            let bytes = model.map_or(0, |(_, bytes)| bytes as usize);
            self.file_memory =
                Some(self.grid.budget().reserve_accepted(MemoryOwner::Queries, self.tenant, bytes)?);

            let read = match model {
                Some((digest, _)) => self.read_model(digest).await?,
                None if self.partition.0 < self.grid.partition_count() => self.read_partition().await?,
                None => return self.summarize().map(Some),
            };
            if let Some(file) = read {
                self.summary.files.insert(file.name.clone(), xxh3_64(&file.content));
                return Ok(Some(file));
            }
        }
        Ok(None)
    }

    /// Reads a model file, reference data or the module of a processor; `None` if it is skipped.
    async fn read_model(&mut self, digest: Digest) -> Result<Option<BackupFile>> {
        let error = match self.grid.model_bytes(digest).await {
            Ok(content) => return Ok(Some(BackupFile { name: format!("{digest}.model"), content })),
            Err(error) => error,
        };

        let catalog = self.grid.catalog();
        let versions = catalog.blobs().filter(|(_, blob)| blob.digest == digest).map(|(version, _)| version);
        let names: Vec<_> = versions.map(|(name, version)| format!("{name}@{version}")).collect();
        if !self.skips_lost {
            let is_module = catalog.processors().versions().any(|version| version.module.digest == digest);
            let kind = if is_module { "processor" } else { "model" };
            let error = error.within(format_args!("{kind} {}", names.join(", ")));
            return Err(error.hint(format!("deploy the same file again; or {SKIP_LOST}")));
        }
        self.summary.skipped_models.extend(names);
        Ok(None)
    }

    /// Reads the next part of the current partition; `None` if the partition is skipped, or has no more rows.
    async fn read_partition(&mut self) -> Result<Option<BackupFile>> {
        let catalog = self.grid.catalog();
        let partition = self.partition;
        let primary = catalog.configuration(partition).and_then(|held| held.primary_node());
        if self.cursor.is_some() || primary.is_some_and(|node| catalog.is_up(node)) {
            return self.read_part().await;
        }

        if !self.skips_lost {
            let lost = format!("partition {partition} is lost, or the nodes that have its rows are down");
            return Err(Error::unavailable(lost).hint(SKIP_LOST));
        }
        self.summary.skipped_partitions.push(partition);
        self.partition.0 += 1;
        Ok(None)
    }

    /// Records the features that still await their backfill in a partition. `ready_series` has, for each map,
    /// the number of series (aggregated values) that are complete. A restore mixes partitions, so the minimum
    /// over all of them is kept.
    fn note_ready_series(&mut self, ready_series: BTreeMap<MapId, usize>) {
        let view = self.grid.view();
        for (id, ready) in ready_series {
            let Some((map, layout)) = view.maps.get(&id).zip(view.layouts.get(&id)) else { continue };
            if ready < layout.series() {
                let lowest = self.summary.ready_series.entry(id).or_insert(ready);
                *lowest = ready.min(*lowest);
                self.summary.awaiting_backfill.insert(map.map.name.clone());
            }
        }
    }

    /// Reads pages of the current partition until they fill a file, or the partition ends.
    async fn read_part(&mut self) -> Result<Option<BackupFile>> {
        let partition = self.partition;
        let mut content = Vec::new();
        let prefix = format!("{:04}-", partition.0);
        let part = self.parts;
        self.parts += 1;

        while self.partition == partition && content.len() < PART_BYTES {
            let BackupPage { is_first, seq, ready_series, next } = self.read_page().await?;
            if is_first {
                // After a failover the partition begins again, and its earlier parts no longer count.
                self.summary.files.retain(|name, _| part == 0 || !name.starts_with(&prefix));
                self.records = 0;
                content = Vec::new();
                self.note_ready_series(ready_series);
            }

            if let Some((block, cursor)) = next {
                let encoded = codec::encode(&block)?;
                if let Some(memory) = &self.file_memory {
                    memory.grow_to(content.len() + encoded.len())?;
                }
                content.extend((encoded.len() as u32).to_le_bytes());
                content.extend_from_slice(&encoded);
                self.records += block.rows.len() as u64;
                self.cursor = Some(cursor);
            } else {
                self.summary.seq = self.summary.seq.max(seq);
                self.summary.records += self.records;
                self.partition.0 = partition.0 + 1;
                self.parts = 0;
            }
        }

        if content.is_empty() {
            return Ok(None);
        }
        Ok(Some(BackupFile { name: format!("{prefix}{part:06}.rows"), content: content.into() }))
    }

    async fn read_page(&mut self) -> Result<BackupPage> {
        let mut found = None;
        gather(&self.grid, &ReadPage(self.cursor.take()), [self.partition], |_, page| found = Some(page))
            .await?;
        found.ok_or_else(|| Error::internal("a partition did not reply"))
    }

    /// Builds the last file, `metadata.json`. Fails if definitions have changed since the backup began.
    fn summarize(&mut self) -> Result<BackupFile> {
        self.is_over = true;
        let catalog = self.grid.catalog();
        self.summary.metadata.0 = self.summary.metadata.0.up_to(&catalog.metadata()).ok_or_else(|| {
            Error::conflict("maps, models or bindings have changed during the backup")
                .hint("run the backup again")
        })?;

        self.summary.partly_erased.extend(partly_erased(&catalog));
        let json = serde_json::to_vec(&self.summary)
            .map_err(|error| Error::internal(format!("{METADATA}: {error}")))?;
        Ok(BackupFile { name: METADATA.to_owned(), content: json.into() })
    }
}

/// Waits until the outbox of every partition that has a primary has been empty once, so that the window
/// states have the events of all earlier writes. After a timeout the backup goes on without them: it is
/// needed most while a part of the cluster is down.
async fn await_deliveries(grid: &Grid) {
    if !grid.view().has_outboxes() {
        return;
    }

    let mut waiting: BTreeSet<_> = grid.partitions().filter(|one| grid.primary_of(*one).is_some()).collect();
    let drained = async {
        loop {
            let accounts = replication::progress(grid).await;
            waiting.retain(|one| accounts.get(one).is_none_or(|account| account.backlog.events > 0));
            if waiting.is_empty() {
                return;
            }
            tokio::time::sleep(DRAIN_PAUSE).await;
        }
    };

    if tokio::time::timeout(DRAIN_TIMEOUT, drained).await.is_err() {
        tracing::warn!(
            partitions = waiting.len(),
            "failed to drain the outboxes before a backup; after a restore, the windows of other entities \
             may lack their events"
        );
    }
}

/// The maps in which an erasure is under way.
fn partly_erased(catalog: &Catalog) -> impl Iterator<Item = String> {
    catalog.jobs().filter(|job| job.is_erasing()).map(|job| job.map_name.clone())
}

/// Whether a map has features over the windows of other entities, such as a payment's merchant, that have yet
/// to be computed for its stored rows.
fn has_unready_windows(map: &MapView) -> bool {
    map.enricher.as_ref().is_some_and(|enricher| {
        let mut plans = enricher.windows().map(|(_, windows)| &windows.plan);
        plans.any(|plan| {
            plan.layout.next_active(plan.series_upto(enricher.progress.filled)) < plan.layout.series()
        })
    })
}
