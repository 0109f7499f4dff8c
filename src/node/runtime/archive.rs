//! Gives [archives](embergrid_core::archive) access to this node, and jobs access to archives.
//!
//! The files are reached through connectors, which are in a crate above this one. They give the node an
//! [`ArchiveStores`], and run each archiver with the node as its [`Cluster`].

use std::{sync::Arc, time::Duration};

use embergrid_catalog::{ArchiveChange, ArchiveRequest, Catalog, Command, Map, supervisor::MemoryOwner};
use embergrid_core::{
    archive::{ArchiveReader, Cluster, LocalPartition, Page, PageQuery, Release, Selection, Store},
    job::HostFuture,
    partition::{JobWork, MapView, WorkReply},
    store::Reader,
};
use embergrid_types::{Backoff, Error, MapId, Now, PartitionId, Result};
use futures_util::{FutureExt, StreamExt, stream};

use super::{
    Grid,
    job::{JobCall, ask},
};

/// The number of partitions that an archiver calls at the same time.
const PARALLEL: usize = 16;

/// A call to a partition is repeated for this long, in microseconds, which covers a failover.
const PATIENCE_US: u64 = 10_000_000;

const RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));

/// Opens the stores of archives. It must not keep the [`Grid`] alive.
pub trait ArchiveStores: Send + Sync {
    /// The store of a map's archive.
    ///
    /// # Errors
    /// `invalid` if the map has no archive, or this node cannot use its connection.
    fn open(&self, catalog: &Catalog, map: &Map) -> Result<Arc<dyn Store>>;
}

impl Grid {
    /// Lets this node read archives from now on. Only the first call has an effect.
    pub fn set_archive_stores(&self, stores: Arc<dyn ArchiveStores>) {
        self.inner.archive_stores.get_or_init(|| stores);
    }

    /// Sends a request to the archiver of a map. Returns when the archive has everything that was committed
    /// before the call.
    ///
    /// # Errors
    /// The error at which the archiver has failed; `unavailable` if no node can run it.
    pub async fn flush_archive(&self, map: &Map, request: ArchiveRequest) -> Result<()> {
        let since = map.require_archive()?.since;
        self.propose(Command::Archive { map: map.id, since, change: ArchiveChange::Request(request) })
            .await?;

        // Later requests may have followed, but an answer to those is one to this.
        let mut catalogs = self.follow();
        let requested = catalogs.borrow().archive_state(map.id).requested;
        loop {
            let catalog = catalogs.borrow_and_update().clone();
            let present = catalog.map_by_id(map.id).and_then(|map| map.archive.as_ref());
            if present.is_none_or(|archive| archive.since != since) {
                return Err(Error::conflict("the map's archive has been removed or moved").hint("try again"));
            }

            if let Some(outcome) = catalog.archive_state(map.id).outcome(requested) {
                return outcome;
            }
            if catalog.archive_node(map).is_none() {
                return Err(catalog.no_archive_node(map));
            }
            catalogs.changed().await.map_err(|_| Error::shutting_down())?;
        }
    }

    /// [Flushes](Self::flush_archive) the archive of a map, and opens it.
    ///
    /// # Errors
    /// Those of the flush, and of [`ArchiveReader::open`].
    pub async fn read_archive(&self, map: &Arc<MapView>, selection: Selection) -> Result<ArchiveReader> {
        let stores = self.inner.archive_stores.get();
        let stores = stores.ok_or_else(|| Error::unavailable("this node cannot read archives yet"))?;

        self.flush_archive(&map.map, ArchiveRequest::default()).await?;
        let catalog = self.catalog();
        ArchiveReader::open(stores.open(&catalog, &map.map)?, &catalog, map.clone(), selection).await
    }

    /// Makes calls to the primaries of partitions. Returns their results in the same order.
    async fn ask_all<C: JobCall + Clone>(&self, calls: Vec<(PartitionId, C)>) -> Vec<Result<C::Answer>> {
        let until_us = self.mono_us() + PATIENCE_US;
        let attempts = calls.into_iter().map(|(partition, call)| {
            let attempt = async move {
                let mut backoff = RETRY;
                loop {
                    match ask(self, partition, call.clone()).await {
                        Err(error) if error.is_transient() && self.mono_us() < until_us => {
                            tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).await;
                        }
                        result => return result,
                    }
                }
            };
            attempt.boxed()
        });
        stream::iter(Vec::from_iter(attempts)).buffered(PARALLEL).collect().await
    }
}

impl Cluster for Grid {
    fn now(&self) -> Now {
        self.inner.shared.now()
    }

    fn random(&self) -> u64 {
        fastrand::u64(..)
    }

    fn catalog(&self) -> Arc<Catalog> {
        Grid::catalog(self)
    }

    fn map(&self, map: MapId) -> Option<Arc<MapView>> {
        self.view().maps.get(&map).cloned()
    }

    fn row_bytes(&self) -> u64 {
        let memory = self.memory();
        let owners = memory.values().flat_map(|node| node.owners.iter());
        owners.filter(|(owner, _)| *owner == MemoryOwner::Rows).map(|(_, bytes)| bytes).sum()
    }

    fn wait<'a>(&'a self, seen: &'a Arc<Catalog>, timeout: Duration) -> HostFuture<'a, ()> {
        Box::pin(async move {
            let mut catalogs = self.follow();
            let changed = catalogs.wait_for(|catalog| !Arc::ptr_eq(catalog, seen));
            match tokio::time::timeout(timeout, changed).await {
                Ok(Err(_)) => Err(Error::shutting_down()),
                Ok(Ok(_)) | Err(_) => Ok(()),
            }
        })
    }

    fn propose(&self, command: Command) -> HostFuture<'_, ()> {
        Box::pin(async { self.inner.control.propose(command).await.map(drop) })
    }

    fn pull(&self, queries: Vec<(PartitionId, PageQuery)>) -> HostFuture<'_, Vec<Result<Page>>> {
        self.ask_all(queries).map(Ok).boxed()
    }

    fn release(&self, releases: Vec<(PartitionId, Release)>) -> HostFuture<'_, ()> {
        self.ask_all(releases).map(|results| results.into_iter().collect()).boxed()
    }
}

impl JobCall for PageQuery {
    const NAME: &'static str = "archive.pull";
    type Answer = Page;

    async fn run(self, grid: &Grid, at: PartitionId) -> Result<Page> {
        let partition = Partition::open(grid, self.map, at)?;
        grid.run_in_background(async move { PageQuery::run(&self, &partition).await }).await?
    }
}

impl JobCall for Release {
    const NAME: &'static str = "archive.release";
    type Answer = ();

    async fn run(self, grid: &Grid, at: PartitionId) -> Result<()> {
        let partition = Partition::open(grid, self.map, at)?;
        grid.run_in_background(async move { Release::run(&self, &partition).await }).await?
    }
}

/// An archived map in a partition that this node leads.
struct Partition {
    grid: Grid,
    id: PartitionId,
    view: Arc<MapView>,
    reader: Reader,
}

impl Partition {
    fn open(grid: &Grid, map: MapId, id: PartitionId) -> Result<Self> {
        let view = grid.map(map).ok_or_else(|| Error::unavailable("this node does not know the map yet"))?;
        Ok(Partition { grid: grid.clone(), id, view, reader: grid.inner.shared.tenure(id)? })
    }
}

impl LocalPartition for Partition {
    fn view(&self) -> &Arc<MapView> {
        &self.view
    }

    fn reader(&self) -> &Reader {
        &self.reader
    }

    fn mono_us(&self) -> u64 {
        self.grid.mono_us()
    }

    fn submit(&self, work: JobWork) -> HostFuture<'_, WorkReply> {
        self.grid.inner.shared.submit_work(self.id, self.view.clone(), work).boxed()
    }
}
