//! The directory of one archive.
//!
//! ```text
//! _manifests/0000000042.json
//! events/archive_day=2026-01-31/0000000040-NAME.parquet
//! changes/archive_day=2026-01-31/0000000042-NAME.parquet
//! ```

use std::sync::Arc;

use embergrid_api::resource::connection::ConnectionSpec;
use embergrid_core::{
    archive::{self, DataFile, FileReader, FileWriter, Manifest, Table},
    job::HostFuture,
    partition::MapView,
};
use embergrid_types::{Class, Error, Key, Result};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{runtime::Handle, task::JoinSet};

use super::file::{ParquetReader, ParquetWriter};
use crate::{
    Options,
    files::{Object, Store, blocking},
};

/// The directory of the manifests. Programs that read Parquet skip names that begin with `_`.
const MANIFESTS: &str = "_manifests";

/// The version of the manifest's format, and of the hidden columns of the files.
const FORMAT: u32 = 1;

/// The size of the largest manifest that is read. It can list about half a million files.
const MAX_MANIFEST_BYTES: u64 = 256 << 20;

/// How often a listing is repeated when its latest manifest is deleted before it can be read.
const ATTEMPTS: usize = 8;

/// The file of a manifest.
#[derive(Serialize, Deserialize)]
struct Versioned<M> {
    format: u32,
    manifest: M,
}

/// The files of one archive. Clones share the client.
#[derive(Clone)]
pub(super) struct ParquetStore {
    pub(super) files: Store,
    directory: Arc<str>,
    pub(super) runtime: Handle,
    /// The manifest that was last read. It spares most reads the download and the parsing.
    cached: Arc<Mutex<Option<CachedManifest>>>,
}

struct CachedManifest {
    object: Object,
    manifest: Arc<Manifest>,
}

impl ParquetStore {
    pub(super) fn open(
        options: &Arc<Options>,
        connection: &ConnectionSpec,
        directory: &str,
        runtime: Handle,
    ) -> Result<Self> {
        let files = Store::open(options, connection)?;
        Ok(ParquetStore { files, directory: directory.into(), runtime, cached: Arc::default() })
    }

    pub(super) async fn check_writable(&self) -> Result<()> {
        self.files.check_writable(&self.directory).await
    }

    /// A path of the archive, relative to the connection.
    pub(super) fn path(&self, path: &str) -> String {
        format!("{}/{path}", self.directory)
    }

    /// Runs I/O on the connectors' threads, until the returned future is dropped.
    pub(super) fn spawn<T, F>(&self, work: impl FnOnce(ParquetStore) -> F) -> HostFuture<'static, T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let mut task = JoinSet::new();
        task.spawn_on(work(self.clone()), &self.runtime);
        Box::pin(async move {
            match task.join_next().await {
                Some(Ok(result)) => result,
                Some(Err(error)) if error.is_panic() => Err(Error::internal("a file operation has panicked")),
                Some(Err(_)) | None => Err(Error::shutting_down()),
            }
        })
    }

    fn manifest_path(&self, number: u64) -> String {
        self.path(&format!("{MANIFESTS}/{number:010}.json"))
    }

    /// The numbers of the manifests, in ascending order.
    async fn manifest_numbers(&self) -> Result<Vec<u64>> {
        let names = self.files.names(&self.path(MANIFESTS)).await?;
        Ok(names.iter().filter_map(|name| name.strip_suffix(".json")?.parse().ok()).collect())
    }

    async fn read_latest(&self) -> Result<Option<Arc<Manifest>>> {
        for _ in 0..ATTEMPTS {
            let Some(&number) = self.manifest_numbers().await?.last() else { return Ok(None) };
            match self.read_manifest(number).await {
                Err(error) if matches!(error.class, Class::NotFound | Class::Conflict) => {}
                result => return result.map(Some),
            }
        }
        Err(Error::unavailable("the manifest of the archive changes faster than it can be read"))
    }

    async fn read_manifest(&self, number: u64) -> Result<Arc<Manifest>> {
        let path = self.manifest_path(number);
        let object = self.files.find(&path).await?.ok_or_else(|| Error::not_found(path.clone()))?;
        if let Some(cached) = &*self.cached.lock()
            && cached.object == object
        {
            return Ok(cached.manifest.clone());
        }

        let damaged = |why: String| {
            Error::invalid(format!("the manifest `{path}` of the archive is damaged: {why}"))
                .hint("put a good copy back, or give the archive another `path`")
        };
        if !(1..=MAX_MANIFEST_BYTES).contains(&object.size) {
            return Err(damaged(format!("it has {} bytes", object.size)));
        }

        let bytes = self.files.read(&object, 0..object.size).await?;
        let manifest = blocking(move || Ok(parse_manifest(&bytes))).await?.map_err(damaged)?;
        if manifest.number != number {
            return Err(damaged(format!("it was written as number {}", manifest.number)));
        }

        let manifest = Arc::new(manifest);
        *self.cached.lock() = Some(CachedManifest { object, manifest: manifest.clone() });
        Ok(manifest)
    }

    async fn write_manifest(&self, manifest: Arc<Manifest>) -> Result<()> {
        let number = manifest.number;
        let json = blocking(move || {
            serde_json::to_vec(&Versioned { format: FORMAT, manifest })
                .map_err(|error| Error::internal(format!("failed to encode a manifest: {error}")))
        });
        if !self.files.create(&self.manifest_path(number), json.await?.into()).await? {
            return Err(Error::conflict("another archiver has written the archive meanwhile"));
        }

        for older in self.manifest_numbers().await?.into_iter().filter(|older| *older < number) {
            self.files.remove(&self.manifest_path(older)).await?;
        }
        Ok(())
    }

    async fn list_files(&self) -> Result<Vec<String>> {
        let mut paths = Vec::new();
        for table in [Table::Events, Table::Changes].map(Table::name) {
            for day in self.files.names(&self.path(table)).await? {
                if !day.starts_with(DataFile::DAY_PREFIX) {
                    continue;
                }

                let directory = format!("{table}/{day}");
                let names = self.files.names(&self.path(&directory)).await?;

                // The days that `keep` has deleted would otherwise stay as empty directories. If a file is
                // being added, the removal rightly fails.
                if names.is_empty() {
                    drop(self.files.remove_directory(&self.path(&directory)).await);
                }
                paths.extend(names.iter().map(|name| format!("{directory}/{name}")));
            }
        }
        Ok(paths)
    }
}

/// Parses the file of a manifest. The error says what is wrong with it.
fn parse_manifest(json: &[u8]) -> std::result::Result<Manifest, String> {
    let Versioned::<serde::de::IgnoredAny> { format, .. } =
        serde_json::from_slice(json).map_err(|error| error.to_string())?;
    if format != FORMAT {
        return Err(format!("it has the format {format}, and this release reads the format {FORMAT}"));
    }

    let Versioned::<Manifest> { manifest, .. } =
        serde_json::from_slice(json).map_err(|error| error.to_string())?;

    // The archiver deletes the files that a manifest lists, so a path must not lead out of the archive.
    if let Some(file) = manifest.files.iter().find(|file| !DataFile::is_path(&file.path)) {
        return Err(format!("`{}` is not the path of a file of an archive", file.path));
    }
    Ok(manifest)
}

impl archive::Store for ParquetStore {
    fn latest_manifest(&self) -> HostFuture<'_, Option<Arc<Manifest>>> {
        self.spawn(async |store| store.read_latest().await)
    }

    fn create_manifest(&self, manifest: Arc<Manifest>) -> HostFuture<'_, ()> {
        self.spawn(async move |store| store.write_manifest(manifest).await)
    }

    fn create(&self, view: &Arc<MapView>) -> Result<Box<dyn FileWriter>> {
        Ok(Box::new(ParquetWriter::new(self.clone(), view.clone())?))
    }

    fn open<'a>(
        &'a self,
        view: &'a Arc<MapView>,
        file: &'a DataFile,
        keys: Option<Arc<[Key]>>,
    ) -> HostFuture<'a, Box<dyn FileReader>> {
        let view = view.clone();
        let file = file.clone();
        self.spawn(async move |store| {
            let reader = ParquetReader::open(store, view, file, keys).await?;
            Ok(Box::new(reader) as Box<dyn FileReader>)
        })
    }

    fn list(&self) -> HostFuture<'_, Vec<String>> {
        self.spawn(async |store| store.list_files().await)
    }

    fn remove<'a>(&'a self, path: &'a str) -> HostFuture<'a, ()> {
        let path = self.path(path);
        self.spawn(async move |store| store.files.remove(&path).await)
    }
}
