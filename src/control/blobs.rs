//! Content-addressed storage for model files.
//!
//! The catalog (the cluster's replicated metadata) names a model file only by its digest and size. Each node
//! keeps the content here, as `models/DIGEST` in its data directory. A node without one uses unnamed
//! temporary files, because a file in memory would double the memory of a loaded model. Every read of a whole
//! file verifies the digest, and all I/O runs on blocking threads.

use std::{
    collections::{BTreeMap, BTreeSet},
    env::temp_dir,
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom, Write},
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
/// Without a data directory, smaller blobs stay in memory, so that they take no file descriptor.
const MIN_FILE_BYTES: usize = 1 << 20;

/// Model files by digest, in the data directory or for the life of the process. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Blobs(Arc<Store>);

#[derive(Debug)]
enum Store {
    Directory(PathBuf),
    Transient(Mutex<BTreeMap<Digest, Transient>>),
}

/// A blob of a node that has no data directory.
#[derive(Debug)]
enum Transient {
    Memory(Bytes),
    /// A temporary file without a name, which the system deletes when it is closed.
    File(File),
}

impl Transient {
    fn new(bytes: Bytes) -> Transient {
        if bytes.len() < MIN_FILE_BYTES {
            return Transient::Memory(bytes);
        }

        match tempfile::tempfile().and_then(|mut file| file.write_all(&bytes).map(|()| file)) {
            Ok(file) => Transient::File(file),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "a model file stays in memory, because the temporary directory cannot take it: set \
                     TMPDIR, or give the node a data directory"
                );
                Transient::Memory(bytes)
            }
        }
    }

    fn part(&mut self, offset: u64, len: u64) -> Result<Part> {
        match self {
            Transient::Memory(bytes) => {
                let total = bytes.len() as u64;
                let range = offset.min(total) as usize..offset.saturating_add(len).min(total) as usize;
                Ok(Part { total, bytes: bytes.slice(range) })
            }
            Transient::File(file) => {
                read_part(file, offset, len).map_err(|error| failed(&temp_dir(), &error))
            }
        }
    }
}

/// A range of a blob.
pub(super) struct Part {
    /// The size of the whole blob.
    pub(super) total: u64,
    pub(super) bytes: Bytes,
}

impl Blobs {
    pub(super) fn transient() -> Self {
        Blobs(Arc::new(Store::Transient(Mutex::default())))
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
                Store::Transient(blobs) => {
                    let blob = Transient::new(bytes);
                    blobs.lock().unwrap_or_else(PoisonError::into_inner).insert(digest, blob);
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
            Store::Transient(blobs) => {
                let Some(whole) = transient_part(blobs, digest, 0, u64::MAX)? else { return Ok(None) };
                verified(whole.bytes, digest, &temp_dir()).map(Some)
            }
            Store::Directory(dir) => read_file(&dir.join(digest.to_string()), digest),
        }))
    }

    /// Reads up to `len` bytes of a blob, from `offset` on; `None` if this node does not have it. Whoever
    /// joins the parts must verify the digest.
    pub(super) async fn read_part(&self, digest: Digest, offset: u64, len: u64) -> Result<Option<Part>> {
        self.blocking(move |store| match store {
            Store::Transient(blobs) => transient_part(blobs, digest, offset, len),
            Store::Directory(dir) => {
                let path = dir.join(digest.to_string());
                match File::open(&path).and_then(|mut file| read_part(&mut file, offset, len)) {
                    Ok(part) => Ok(Some(part)),
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                    Err(error) => Err(failed(&path, &error)),
                }
            }
        })
        .await
    }

    /// Removes the blob with this digest, if it exists.
    pub fn remove(&self, digest: Digest) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.blocking(move |store| match store {
            Store::Transient(blobs) => {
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
            Store::Transient(blobs) => {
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

/// Reads a range of a transient blob. The lock also guards the position of its file.
fn transient_part(
    blobs: &Mutex<BTreeMap<Digest, Transient>>,
    digest: Digest,
    offset: u64,
    len: u64,
) -> Result<Option<Part>> {
    let mut blobs = blobs.lock().unwrap_or_else(PoisonError::into_inner);
    blobs.get_mut(&digest).map(|blob| blob.part(offset, len)).transpose()
}

fn read_part(file: &mut File, offset: u64, len: u64) -> io::Result<Part> {
    let total = file.metadata()?.len();
    let start = offset.min(total);
    let mut bytes = vec![0; len.min(total - start) as usize];
    file.seek(SeekFrom::Start(start))?;
    file.read_exact(&mut bytes)?;
    Ok(Part { total, bytes: bytes.into() })
}

/// Reads a file and verifies its digest; `None` if the file does not exist.
fn read_file(path: &Path, digest: Digest) -> Result<Option<Bytes>> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(path, &error)),
    };
    verified(bytes.into(), digest, path).map(Some)
}

/// Checks the digest of the content that was read from `path`.
fn verified(bytes: Bytes, digest: Digest, path: &Path) -> Result<Bytes> {
    if Digest::of(&bytes) != digest {
        return Err(Error::internal(format!("the model file `{}` is damaged", path.display()))
            .hint("deploy the model again"));
    }
    Ok(bytes)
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
    async fn a_large_file_does_not_stay_in_memory_and_is_read_whole_or_in_parts() {
        let dir = tempfile::tempdir().unwrap();
        for blobs in [Blobs::transient(), Blobs::in_dir(dir.path()).unwrap()] {
            for len in [100, MIN_FILE_BYTES] {
                let bytes: Bytes = (0..len).map(|at| (at % 251) as u8).collect();
                let digest = blobs.put(bytes.clone()).await.unwrap();
                assert!(len < MIN_FILE_BYTES || bytes.is_unique(), "the store holds the bytes");
                assert_eq!(blobs.read(digest).await, Ok(Some(bytes.clone())));

                let total = len as u64;
                for (offset, range) in [(3, 3..13), (total - 4, len - 4..len), (u64::MAX, 0..0)] {
                    let part = blobs.read_part(digest, offset, 10).await.unwrap().unwrap();
                    assert_eq!((part.total, part.bytes), (total, bytes.slice(range)));
                }

                blobs.remove(digest).await.unwrap();
                assert!(blobs.read_part(digest, 0, 10).await.unwrap().is_none());
            }
        }
    }

    #[tokio::test]
    async fn a_panic_is_not_reported_as_a_shutdown() {
        let error = Blobs::transient().blocking::<()>(|_| panic!("on purpose")).await.unwrap_err();
        assert_eq!(error.class, Class::Internal, "{error}");
    }
}
