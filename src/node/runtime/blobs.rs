//! Distributes and deletes small blobs: the reference data of drift reports, and the modules of entry
//! processors.
//!
//! The catalog, the cluster's replicated metadata, names a blob only by its digest and size. The node that
//! receives the content stores it, and asks every other live node to fetch a copy before the catalog is
//! changed.

use std::time::Duration;

use bytes::Bytes;
use embergrid_catalog::Blob;
use embergrid_net::{Call, Net};
use embergrid_types::{Digest, Result};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::Grid;

/// The timeout for another node to fetch and store a blob.
const STORE_TIMEOUT: Duration = Duration::from_secs(30);

/// Asks a node to fetch and store a blob.
#[derive(Serialize, Deserialize)]
struct Store(Blob);

impl Call for Store {
    const NAME: &'static str = "blob.store";
    type Answer = ();
}

impl Grid {
    /// Stores a blob on every node that is up, so that it survives the loss of this node. A blob that is
    /// never added to the catalog is deleted at the next start.
    pub(super) async fn store_blob(&self, content: Bytes) -> Result<Blob> {
        let store = Store(Blob {
            bytes: content.len() as u64,
            digest: self.inner.control.blobs().put(content).await?,
        });

        let stored =
            try_join_all(self.others().into_iter().map(|node| self.call_node(node, &store, STORE_TIMEOUT)));
        stored.await.map_err(|error| error.within("the file was not stored on every node"))?;
        Ok(store.0)
    }

    /// Deletes this node's copy of a blob that the catalog no longer names.
    pub(super) async fn delete_blob(&self, digest: Digest) {
        if let Err(error) = self.inner.control.blobs().remove(digest).await {
            tracing::warn!(%error, "failed to delete an unused file; it stays until the node restarts");
        }
    }
}

/// Registers the handler of [`Store`].
pub(super) fn answer(grid: &Grid, net: &Net) {
    let grid = grid.downgrade();
    net.answer(move |_, Store(blob)| {
        let grid = grid.upgrade();
        async move { grid?.inner.control.fetch_sized(blob.digest, blob.bytes).await.map(drop) }
    });
}
