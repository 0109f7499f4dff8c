//! Implements [`ReadHost`] for the queries that read an archive with the code of jobs: exports and
//! retrievals.

use std::sync::Arc;

use embergrid_catalog::{ScanProgress, supervisor::MemoryOwner};
use embergrid_core::{
    archive::{ArchiveReader, Selection},
    job::{EventPage, EventQuery, HostFuture, ReadHost, Scratch, Sources, WantedRow},
    partition::{Barrier, MapView, WorkReply},
    store::Record,
};
use embergrid_types::{Backoff, MapId, Now, PartitionId};
use futures_util::FutureExt;
use tokio::sync::watch;

use super::remote;
use crate::{budget::Tenant, runtime::Grid};

struct QueryHost {
    grid: Grid,
    /// The tenant that pays for the memory of its sorts.
    tenant: Tenant,
    progress: watch::Sender<Option<ScanProgress>>,
}

impl Grid {
    /// Gives a query access to the rows of all maps. The receiver has the progress of its last scan of an
    /// archive.
    pub fn sources(&self, tenant: Tenant) -> (Sources, watch::Receiver<Option<ScanProgress>>) {
        let (progress, receiver) = watch::channel(None);
        let host = Arc::new(QueryHost { grid: self.clone(), tenant, progress });
        (
            Sources { host, view: Arc::clone(&self.newest_view()), partition_count: self.partition_count() },
            receiver,
        )
    }
}

impl ReadHost for QueryHost {
    fn now(&self) -> Now {
        self.grid.inner.shared.now()
    }

    fn sleep(&self, backoff: &mut Backoff) -> HostFuture<'_, ()> {
        tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).map(Ok).boxed()
    }

    fn barrier(&self, partition: PartitionId, map: MapId, barrier: Barrier) -> HostFuture<'_, WorkReply> {
        remote::ask(&self.grid, partition, (map, barrier)).boxed()
    }

    fn pull_events(&self, partition: PartitionId, query: EventQuery) -> HostFuture<'_, EventPage> {
        remote::ask(&self.grid, partition, query).boxed()
    }

    fn read_rows<'a>(&'a self, wanted: &'a [WantedRow]) -> HostFuture<'a, Vec<Option<Record>>> {
        remote::read_rows(&self.grid, wanted).boxed()
    }

    fn read_archive<'a>(
        &'a self,
        map: &'a Arc<MapView>,
        selection: Selection,
    ) -> HostFuture<'a, ArchiveReader> {
        self.grid.read_archive(map, selection).boxed()
    }

    fn scratch(&self) -> Box<dyn Scratch> {
        self.grid.scratch(Some(self.grid.budget().reservation(MemoryOwner::Queries, self.tenant)))
    }

    fn report_scan(&self, progress: Option<ScanProgress>) {
        // The client goes on showing the counts of a scan that has ended.
        if progress.is_some() {
            self.progress.send_replace(progress);
        }
    }
}
