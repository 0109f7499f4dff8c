//! Content-addressed storage for model files.
//!
//! The catalog (the cluster's replicated metadata) names a model file only by its digest and size. Each node
//! keeps the content here: as `models/DIGEST` in its data directory, or in memory if it has none. Every read
//! from disk verifies the digest, and all I/O runs on blocking threads.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use bytes::Bytes;
use embergrid_types::{Digest, Error, Result};
use futures_util::future::BoxFuture;

use super::{
    data_dir::{TEMPORARY, create, write_atomically},
    disk_space::is_out_of_space,
    task::try_blocking,
};

const MODELS: &str = "models";

/// Model files by digest, in the data directory or in memory. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Blobs(Arc<Store>);

#[derive(Debug)]
enum Store {
    Directory(PathBuf),
    Memory(Mutex<BTreeMap<Digest, Bytes>>),
}

impl Blobs {
    pub(super) fn in_memory() -> Self {
        Blobs(Arc::new(Store::Memory(Mutex::default())))
    }

    pub(super) fn in_dir(dir: &Path) -> Result<Self> {
        let path = dir.join(MODELS);
        create(&path).map_err(|error| failed(&path, &error))?;
        Ok(Blobs(Arc::new(Store::Directory(path))))
    }

    /// Stores `bytes` durably. An intact existing file is not rewritten.
    pub fn put(&self, bytes: Bytes) -> BoxFuture<'_, Result<Digest>> {
        Box::pin(self.blocking(move |store| {
            let digest = Digest::of(&bytes);
            match store {
                Store::Memory(blobs) => {
                    blobs.lock().unwrap_or_else(PoisonError::into_inner).insert(digest, bytes);
                }
                Store::Directory(dir) => {
                    let name = digest.to_string();
                    // A corrupt file counts as missing.
                    if !matches!(read_file(&dir.join(&name), digest), Ok(Some(_))) {
                        write_atomically(dir, &name, &bytes).map_err(|error| failed(dir, &error))?;
                    }
                }
            }
            Ok(digest)
        }))
    }

    /// Reads the blob with this digest; `None` if this node does not have it.
    pub fn read(&self, digest: Digest) -> BoxFuture<'_, Result<Option<Bytes>>> {
        Box::pin(self.blocking(move |store| match store {
            Store::Memory(blobs) => {
                Ok(blobs.lock().unwrap_or_else(PoisonError::into_inner).get(&digest).cloned())
            }
            Store::Directory(dir) => read_file(&dir.join(digest.to_string()), digest),
        }))
    }

    /// Removes the blob with this digest, if it exists.
    pub fn remove(&self, digest: Digest) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.blocking(move |store| match store {
            Store::Memory(blobs) => {
                blobs.lock().unwrap_or_else(PoisonError::into_inner).remove(&digest);
                Ok(())
            }
            Store::Directory(dir) => match fs::remove_file(dir.join(digest.to_string())) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(dir, &error)),
                _ => Ok(()),
            },
        }))
    }

    /// Removes all blobs except `wanted`, and temporary files left by a crash.
    pub(super) async fn keep(&self, wanted: BTreeSet<Digest>) -> Result<()> {
        self.blocking(move |store| match store {
            Store::Memory(blobs) => {
                let mut blobs = blobs.lock().unwrap_or_else(PoisonError::into_inner);
                blobs.retain(|digest, _| wanted.contains(digest));
                Ok(())
            }
            Store::Directory(dir) => {
                let wanted: BTreeSet<String> = wanted.iter().map(Digest::to_string).collect();
                sweep(dir, &wanted).map_err(|error| failed(dir, &error))
            }
        })
        .await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let store = Arc::clone(&self.0);
        try_blocking("failed to access the model storage", move || work(&store)).await
    }
}

/// Reads a file and verifies its digest; `None` if the file does not exist.
fn read_file(path: &Path, digest: Digest) -> Result<Option<Bytes>> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(path, &error)),
    };

    if Digest::of(&bytes) != digest {
        return Err(Error::internal(format!("the model file `{}` is damaged", path.display()))
            .hint("deploy the model again"));
    }
    Ok(Some(bytes.into()))
}

/// Removes the temporary files in `dir`, and the blobs that are not `wanted`. Any other file stays.
fn sweep(dir: &Path, wanted: &BTreeSet<String>) -> io::Result<()> {
    for item in fs::read_dir(dir)? {
        let item = item?;
        let name = item.file_name();
        let name = name.to_string_lossy();
        let is_blob = name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        if name.ends_with(TEMPORARY) || (is_blob && !wanted.contains(&*name)) {
            fs::remove_file(item.path())?;
        }
    }
    Ok(())
}

fn failed(path: &Path, error: &io::Error) -> Error {
    if is_out_of_space(error) {
        return Error::unavailable(format!("the model does not fit on the disk of `{}`", path.display()))
            .hint("free some space there, then deploy it again");
    }
    Error::internal(format!("failed to access the model storage `{}`: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use embergrid_types::Class;

    use super::*;

    #[tokio::test]
    async fn a_panic_is_not_reported_as_a_shutdown() {
        let error = Blobs::in_memory().blocking::<()>(|_| panic!("on purpose")).await.unwrap_err();
        assert_eq!(error.class, Class::Internal, "{error}");
    }
}
