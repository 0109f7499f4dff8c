//! The places from which jobs and queries read the stored rows of maps: the primaries, and the archives.
//!
//! A map with an *archive* keeps its events in files after they have left memory. Every reader of such a map
//! takes them from one [`ArchiveScan`], and asks no partition for rows. The scan begins with a flush, so it
//! has all that was committed before, wherever that is by now (protocol rule 67).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{future::ready, sync::Arc};

use embergrid_base::row::RowRef;
use embergrid_catalog::ScanProgress;
use embergrid_definitions::rolling::{Horizons, Plan};
use embergrid_types::{Error, MapId, PartitionId, Result, Timestamp};

use super::{ReadHost, pace::TimeSlice, retry::Retries};
use crate::{
    archive::{ArchiveReader, ArchivedRow, Selection},
    partition::{Barrier, MapView, ReplayMode, View, WorkReply, with_features},
    store::Record,
};

/// The least time by which a scan begins before the earliest window that it has to cover, in milliseconds.
const MIN_MARGIN_MS: i64 = 60_000;

/// Access to the rows of all maps, under one version of the catalog. Its calls retry transient errors.
#[derive(Clone)]
pub struct Sources {
    /// The node that reads.
    pub host: Arc<dyn ReadHost>,
    /// The compiled catalog.
    pub view: Arc<View>,
    /// The number of partitions in the cluster.
    pub partition_count: u16,
}

impl Sources {
    /// The definition of a map.
    pub(super) fn map(&self, id: MapId) -> Result<&Arc<MapView>> {
        self.view.maps.get(&id).ok_or_else(|| Error::conflict("the map was dropped"))
    }

    /// All partitions of the cluster.
    pub(super) fn partitions(&self) -> Vec<PartitionId> {
        (0..self.partition_count).map(PartitionId).collect()
    }

    /// Repeats a step, with backoff, while its error is transient.
    pub(super) async fn retry<T, F: Future<Output = Result<T>>>(&self, step: impl FnMut() -> F) -> Result<T> {
        Retries::new(&*self.host).run(step).await
    }

    /// Returns cluster time, and waits if the node does not know it yet.
    pub(super) async fn time(&self) -> Result<Timestamp> {
        self.retry(|| ready(self.host.now().wall.known())).await
    }

    /// Fetches the *horizons* of a map in one partition: for the map and each of its sections (the windows of
    /// another entity), the latest event time among the rows that have left memory there.
    ///
    /// Call it after reading the rows. The horizons then cover every row that had left before it could be
    /// read.
    pub(super) async fn horizons(&self, map: MapId, partition: PartitionId) -> Result<Horizons> {
        match self.retry(|| self.host.barrier(partition, map, Barrier::Horizons)).await? {
            WorkReply::Horizons(horizons) => Ok(horizons),
            other => Err(other.unexpected()),
        }
    }

    /// Flushes the archive of a map, and opens it. The scan may leave out rows whose event and labels are all
    /// before `since`.
    pub(super) async fn scan_archive(&self, map: MapId, since: Option<Timestamp>) -> Result<ArchiveScan<'_>> {
        let view = self.map(map)?;
        let reader = self.retry(|| self.host.read_archive(view, Selection { since, keys: None })).await?;
        Ok(ArchiveScan { sources: self, view, reader, slice: TimeSlice::default() })
    }

    /// The same for a job that stores what it computes. It waits until no erasure is under way, because it
    /// would bring the erased values back into memory. A later erasure fences it (protocol rule 95).
    pub(super) async fn scan_archive_for_job(
        &self,
        map: MapId,
        since: Option<Timestamp>,
    ) -> Result<ArchiveScan<'_>> {
        let view = self.map(map)?;
        let open = || async move {
            let reader = self.host.read_archive(view, Selection { since, keys: None }).await?;
            match reader.unfinished_erasure() {
                Some(job) => {
                    Err(Error::unavailable(format!("waiting until job {job} has erased from the archive")))
                }
                None => Ok(reader),
            }
        };
        Ok(ArchiveScan { sources: self, view, reader: self.retry(open).await?, slice: TimeSlice::default() })
    }
}

/// The time from which a scan must have all events, for windows that are read at `first_read` or later.
pub(super) fn scan_start(plan: &Plan, first_read: Timestamp) -> Timestamp {
    // A window state merges old events into summaries of some length. With the margin, the summary at the far
    // end of a window is whole.
    let reach_ms = plan.layout.reach_ms();
    let margin_ms = MIN_MARGIN_MS.max(reach_ms / 8);
    Timestamp(first_read.0.saturating_sub(reach_ms).saturating_sub(margin_ms))
}

/// One reading of the archive of a map. It reports its progress to the host.
pub(super) struct ArchiveScan<'a> {
    sources: &'a Sources,
    view: &'a MapView,
    reader: ArchiveReader,
    slice: TimeSlice,
}

impl ArchiveScan<'_> {
    /// The number of the archive's last commit.
    pub(super) fn commit(&self) -> u64 {
        self.reader.commit()
    }

    /// The latest event times among the rows that the archive does not have. Call it after reading the rows.
    pub(super) fn horizons(&self) -> Horizons {
        self.reader.horizons()
    }

    /// Returns the next rows, each with all computed columns of the map; `None` after the last.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<ArchivedRow>>> {
        let host = &*self.sources.host;
        let mut retries = Retries::new(host);
        let rows = loop {
            match self.reader.next().await {
                Err(error) => retries.pause_after(error).await?,
                Ok(rows) => break rows,
            }
        };

        let (read, total) = self.reader.progress();
        host.report_scan(Some(ScanProgress { read, total }));

        let Some(mut rows) = rows else { return Ok(None) };
        for row in &mut rows {
            if let Some(computed) = with_added_columns(self.view, &row.record) {
                row.record = computed;
                self.slice.spend(0).await;
            }
        }
        Ok(Some(rows))
    }
}

impl Drop for ArchiveScan<'_> {
    fn drop(&mut self) {
        self.sources.host.report_scan(None);
    }
}

/// Returns an archived row with the computed columns that it lacks, as a seed would have filled them in
/// memory. Returns `None` if it lacks none, or if the seed would have rejected the row.
fn with_added_columns(view: &MapView, record: &Record) -> Option<Record> {
    let enricher = view.enricher.as_ref()?;
    let row = RowRef::trusted(&enricher.schema, record.value()).ok()?;
    if !enricher.all_computed().any(|(column, _)| row.lacks(column)) {
        return None;
    }
    with_features(view, record, record.value(), ReplayMode::Fill, &mut Vec::new()).ok()
}
