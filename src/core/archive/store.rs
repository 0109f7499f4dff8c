//! The interface to the files of one archive. A node implements it with Parquet files in a directory or a
//! bucket, and the simulator with [`MemoryStore`](super::MemoryStore).

use std::sync::Arc;

use embergrid_catalog::Catalog;
use embergrid_types::{Error, Key, Result};
use serde::{Deserialize, Serialize};

use super::{DataFile, Image, Manifest};
use crate::{job::HostFuture, partition::MapView};

/// The files of one archive. Paths are relative to its directory. Each call is one attempt, and fails with a
/// transient error while the store cannot be reached.
pub trait Store: Send + Sync {
    /// Reads the manifest with the highest number; none if there is no manifest.
    fn latest_manifest(&self) -> HostFuture<'_, Option<Arc<Manifest>>>;

    /// Creates a manifest atomically and durably, and then deletes those with lower numbers. Fails with
    /// `conflict` if its number is taken.
    fn create_manifest(&self, manifest: Arc<Manifest>) -> HostFuture<'_, ()>;

    /// Begins a file with the columns that the map has in `view`.
    fn create(&self, view: &Arc<MapView>) -> Result<Box<dyn FileWriter>>;

    /// Opens a file, whose images it packs by the schema in `view`. With `keys`, which are
    /// [sorted](super::compare_keys), it returns only the images that those [select](super::is_selected).
    ///
    /// The call and its reader fail with `not_found` if the file is gone, and with `invalid` if it is damaged.
    fn open<'a>(
        &'a self,
        view: &'a Arc<MapView>,
        file: &'a DataFile,
        keys: Option<Arc<[Key]>>,
    ) -> HostFuture<'a, Box<dyn FileReader>>;

    /// The paths of all files of both tables, whether or not a manifest lists them.
    fn list(&self) -> HostFuture<'_, Vec<String>>;

    /// Deletes a file, if it exists.
    fn remove<'a>(&'a self, path: &'a str) -> HostFuture<'a, ()>;
}

/// A file that is being written. Nothing of it is visible before [`finish`](Self::finish).
pub trait FileWriter: Send {
    /// Appends images. Returns about how many bytes the file has now.
    fn push(&mut self, images: Vec<Image>) -> HostFuture<'_, u64>;

    /// Stores the file under a path, atomically and durably.
    fn finish(self: Box<Self>, path: String) -> HostFuture<'static, StoredFile>;
}

/// A file that is being read.
pub trait FileReader: Send + Sync {
    /// The next images, of which there is at least one; `None` at the end.
    fn next(&mut self) -> HostFuture<'_, Option<Vec<Image>>>;
}

/// The facts by which a reader recognizes that a file is damaged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    /// The size of the file.
    pub bytes: u64,
    /// The size of its metadata, at its end. That has the checksums of the bytes before it.
    pub metadata_bytes: u64,
    /// The checksum of the metadata.
    pub checksum: u32,
}

/// Reads the latest manifest of a map's archive, and checks that the store has not lost a later one. It is an
/// empty one if the archive is new.
///
/// `catalog` must have been read before the call, so that the commit which it knows is not newer than the
/// listing.
pub(super) async fn load(store: &dyn Store, catalog: &Catalog, view: &MapView) -> Result<Arc<Manifest>> {
    let archive = view.map.require_archive()?;
    let manifest = match store.latest_manifest().await? {
        Some(manifest) => manifest,
        None => Arc::new(Manifest::empty(archive.origin, catalog.archive_owner(&view.map)?)),
    };

    let known = catalog.archive_state(view.map.id).commit;
    if manifest.number < known {
        let message = format!("the manifest number {known} is missing from `{}`", archive.settings.path);
        return Err(Error::invalid(message).hint(
            "put the files of the archive back, or give the archive another `path`; in a cluster, all nodes \
             must see the same directory",
        ));
    }
    if manifest.origin != archive.origin {
        let message = format!("`{}` has the archive of another map", archive.settings.path);
        return Err(
            Error::invalid(message).hint("give this archive another `path`, or move those files away")
        );
    }
    Ok(manifest)
}

/// Rejects a manifest that another map or cluster writes.
pub(super) fn check_owner(manifest: &Manifest, catalog: &Catalog, view: &MapView) -> Result<()> {
    if manifest.owner == catalog.archive_owner(&view.map)? {
        return Ok(());
    }

    let path = &view.map.require_archive()?.settings.path;
    let writer = if manifest.owner.map.cluster == catalog.cluster {
        "before this map was restored, or got this archive again"
    } else {
        "by another cluster"
    };
    Err(Error::invalid(format!("the archive in `{path}` was last written {writer}")).hint(format!(
        "if no other cluster needs it, take it over with `embergrid map archive {} --continue`; or start a \
         new archive under another `path`",
        view.map.name
    )))
}

/// Checks that a map can use the files in its store, which may be those of an earlier attempt.
///
/// # Errors
/// `invalid` if they are the archive of another map, and the errors of the store.
pub async fn check_store(store: &dyn Store, catalog: &Catalog, view: &MapView) -> Result<()> {
    load(store, catalog, view).await.map(drop)
}

/// The error for a file that its manifest lists, and that cannot be read. It passes a transient error on.
pub(super) fn unreadable(view: &MapView, path: &str, error: Error) -> Error {
    if error.is_transient() {
        return error;
    }
    Error::invalid(format!("the file `{path}` of the archive is missing or damaged: {}", error.message)).hint(
        format!(
            "put a good copy back, or give up its rows with `embergrid map archive {} --discard {path}`",
            view.map.name
        ),
    )
}
