//! The archives of maps, as Parquet files in a directory or a bucket.
//!
//! [`embergrid_core::archive`] decides what is written and read. This module runs an archiver for each map
//! that the catalog places on this node, and implements the [`store`] of its files. [`columns`] converts
//! between rows and the columns of a file, and [`checksums`] detects damage.

mod checksums;
mod columns;
mod file;
mod store;

use std::{collections::BTreeMap, sync::Arc};

use embergrid_api::resource::connection::ConnectionSpec;
use embergrid_catalog::{ArchiveChange, ArchiveReport, Catalog, Command, Map};
use embergrid_core::{
    archive::{self, Archiver, Sizes, Store},
    partition::MapView,
};
use embergrid_node::runtime::{ArchiveStores, Grid};
use embergrid_types::{CatalogVersion, Error, MapId, Result};
use tokio::{runtime::Handle, task::JoinSet};

use self::store::ParquetStore;
use crate::Options;

/// The place of an archiver's files. The archiver is replaced when it changes.
type Assignment = (CatalogVersion, Arc<ConnectionSpec>);

/// Opens the archives that this node writes or reads.
pub(crate) struct Stores {
    pub(crate) options: Arc<Options>,
    /// The connectors' threads, on which all I/O runs, whoever polls its result.
    pub(crate) runtime: Handle,
}

impl Stores {
    fn parquet_store(&self, catalog: &Catalog, map: &Map) -> Result<ParquetStore> {
        let settings = &map.require_archive()?.settings;
        let connection = catalog.connection(&settings.connection)?;

        // A map that was restored alone has not been checked against the connections of this cluster.
        connection.check_archive(&settings.path)?;
        ParquetStore::open(&self.options, connection, &settings.path, self.runtime.clone())
    }

    /// Checks that a map can write its archive.
    pub(crate) async fn check(&self, catalog: &Catalog, view: &MapView) -> Result<()> {
        let store = self.parquet_store(catalog, &view.map)?;
        store.check_writable().await?;
        archive::check_store(&store, catalog, view).await
    }
}

impl ArchiveStores for Stores {
    fn open(&self, catalog: &Catalog, map: &Map) -> Result<Arc<dyn Store>> {
        Ok(Arc::new(self.parquet_store(catalog, map)?))
    }
}

/// Runs an archiver for each map that the catalog places on this node.
pub(crate) async fn supervise(grid: Grid, stores: Arc<Stores>) {
    let mut running = BTreeMap::<MapId, (Assignment, JoinSet<()>)>::new();
    let mut changes = grid.follow();

    loop {
        let catalog = changes.borrow_and_update().clone();
        let mut wanted = BTreeMap::<MapId, Assignment>::new();
        for map in catalog.maps() {
            if let Some(archive) = &map.archive
                && catalog.archive_node(map) == Some(grid.me())
                && let Ok(connection) = catalog.connection(&archive.settings.connection)
            {
                wanted.insert(map.id, (archive.since, connection.clone()));
            }
        }

        // Each task has a `JoinSet` of its own, which aborts it when it is dropped.
        running.retain(|map, (assignment, _)| wanted.get(map) == Some(assignment));
        for (map, assignment) in wanted {
            running.entry(map).or_insert_with(|| {
                let mut task = JoinSet::new();
                task.spawn(run(grid.clone(), stores.clone(), map));
                (assignment, task)
            });
        }

        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Runs the archiver of a map. Until its store can be opened, as when a secret is missing, it reports why not.
async fn run(grid: Grid, stores: Arc<Stores>, map: MapId) {
    loop {
        let catalog = grid.catalog();
        let Some(definition) = catalog.map_by_id(map) else { return };
        match stores.open(&catalog, definition) {
            Ok(store) => return Archiver::new(Arc::new(grid), store, map, Sizes::default()).run().await,
            Err(error) => report_failure(&grid, &catalog, definition, error).await,
        }
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    }
}

/// Answers all requests with an error.
async fn report_failure(grid: &Grid, catalog: &Catalog, map: &Map, error: Error) {
    let Some(archive) = &map.archive else { return };
    let state = catalog.archive_state(map.id);
    if state.answered == state.requested && state.error.as_ref() == Some(&error) {
        return;
    }

    let report = ArchiveReport { answered: state.requested, error: Some(error), ..ArchiveReport::default() };
    let change = ArchiveChange::Report(Box::new(report));
    if let Err(error) = grid.propose(Command::Archive { map: map.id, since: archive.since, change }).await {
        tracing::warn!(map = map.name, %error, "failed to report the state of an archive; retrying");
    }
}
