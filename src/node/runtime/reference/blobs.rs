//! Distributes, loads and deletes reference data, the distributions with which drift reports compare a
//! model's traffic. The catalog names it by digest, and each node keeps the decoded blobs in memory.

use embergrid_catalog::{Blob, Catalog};
use embergrid_core::drift::Reference;
use embergrid_types::{Class, Error, Result, codec};

use crate::runtime::grid::Grid;

impl Grid {
    /// Stores reference data on every node that is up.
    pub(in crate::runtime) async fn store_reference(&self, reference: &Reference) -> Result<Blob> {
        self.store_blob(codec::encode(reference)?.into())
            .await
            .map_err(|error| error.within("the reference data"))
    }
}

/// Loads the reference data that is new in a catalog, and deletes what the catalog no longer names. Scoring
/// does not need it, so a failure is left to [`repair`].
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
        grid.delete_blob(digest).await;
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
