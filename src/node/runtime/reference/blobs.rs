//! Distributes, loads and deletes the blobs of reference data.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::runtime::grid::Grid;
use embergrid_base::types::{Class, Error, Result};
use embergrid_core::{
    catalog::{Blob, Catalog},
    drift::Reference,
};
use embergrid_net::{Call, Net, codec};

/// The timeout for another node to fetch and store a blob.
const STORE_TIMEOUT: Duration = Duration::from_secs(30);

/// Asks a node to fetch and store a blob.
#[derive(Serialize, Deserialize)]
struct Store(Blob);

impl Call for Store {
    const NAME: &'static str = "reference.store";
    type Answer = ();
}

impl Grid {
    /// Stores reference data on every node that is up, so that the catalog never names a blob that dies with this node. One that
    /// the catalog does not come to name is deleted at the next start.
    pub(in crate::runtime) async fn store_reference(&self, reference: &Reference) -> Result<Blob> {
        let content = Bytes::from(codec::encode(reference)?);
        let store = Store(Blob {
            bytes: content.len() as u64,
            digest: self.inner.control.blobs().put(content).await?,
        });
        let stored =
            try_join_all(self.others().into_iter().map(|node| self.call_node(node, &store, STORE_TIMEOUT)));
        stored.await.map_err(|error| error.within("the reference data was not stored on every node"))?;
        Ok(store.0)
    }
}

/// Registers the handler of [`Store`].
pub(in crate::runtime) fn answer(grid: &Grid, net: &Net) {
    let grid = grid.downgrade();
    net.answer(move |_, Store(blob)| {
        let grid = grid.upgrade();
        async move { grid?.inner.control.fetch_sized(blob.digest, blob.bytes).await.map(drop) }
    });
}

/// Loads the reference data that is new in a catalog, and deletes what the catalog no longer names. Scoring does not need it, so
/// a failure is left to [`repair`].
pub(in crate::runtime) async fn follow(grid: &Grid, catalog: &Catalog) {
    let models = &grid.inner.shared.models;
    let tried = models.references();
    let mut unused = tried.clone();
    for (version, blob) in Vec::from_iter(catalog.reference_blobs()) {
        unused.remove(&blob.digest);
        if !tried.contains(&blob.digest) {
            let report =
                |error: &Error| tracing::error!(model = version.name, version = version.version, "{error}");
            models.insert_reference(blob.digest, load(grid, blob).await.inspect_err(report));
        }
    }
    for digest in unused {
        models.remove_reference(digest);
        if let Err(error) = grid.inner.control.blobs().remove(digest).await {
            tracing::warn!(%error, "failed to delete unused reference data; it stays until the node restarts");
        }
    }
}

/// Retries the reference data that is unavailable. Returns whether there was any.
pub(in crate::runtime) async fn repair(grid: &Grid) -> bool {
    let models = &grid.inner.shared.models;
    let mut failed: Vec<Blob> = grid.catalog().reference_blobs().map(|(_, blob)| blob).collect();
    let tried = models.references();
    failed.retain(|blob| tried.contains(&blob.digest) && models.reference(blob.digest).is_err());
    for blob in &failed {
        models.insert_reference(blob.digest, load(grid, *blob).await);
    }
    !failed.is_empty()
}

async fn load(grid: &Grid, blob: Blob) -> Result<Reference> {
    let content = grid.inner.control.fetch_sized(blob.digest, blob.bytes).await;
    content.and_then(|content| Ok(codec::decode(&content)?)).map_err(|cause| {
        Error { class: Class::Unavailable, ..cause.within("the reference data cannot be loaded") }
            .hint("start a node that has it, or deploy the same files again")
    })
}
