//! One interface to a local directory or an S3 bucket, as a store of immutable files.
//!
//! File sources read through it, and Parquet sinks and backups write through it. Both backends guarantee that
//! a file is created atomically and at most once, and that a read returns bytes of the version that was asked
//! for. Calls to a directory run on a blocking thread.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use embergrid_api::resource::connection::ConnectionSpec;
use embergrid_catalog::Pattern;
use embergrid_types::{Error, Result};

#[cfg(feature = "s3")]
use super::bucket::Bucket;
use super::{directory::Directory, listing::Listing, tables::Table};
use crate::Options;

/// The files of a connection of type `files` or `s3`. Paths are relative to it, with `/`. Clones share the
/// client.
#[derive(Clone)]
pub(crate) struct Store(Backend);

#[derive(Clone)]
enum Backend {
    Directory(Directory),
    #[cfg(feature = "s3")]
    Bucket(Bucket),
}

/// One version of a file.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Object {
    pub(crate) path: String,
    pub(crate) size: u64,
    /// The ETag of an object. On disk, it is the size and the time of the last change.
    pub(crate) version: String,
}

impl Store {
    pub(crate) fn open(options: &Arc<Options>, connection: &ConnectionSpec) -> Result<Self> {
        match connection {
            ConnectionSpec::Files(files) => Ok(Store(Backend::Directory(Directory::new(options, files)))),
            #[cfg(feature = "s3")]
            ConnectionSpec::S3(s3) => Ok(Store(Backend::Bucket(Bucket::new(options, s3)?))),
            other => Err(Error::invalid(format!(
                "this build cannot use the files of a connection of type `{}`",
                other.type_name()
            ))
            .hint("build it with `--features s3`")),
        }
    }

    /// Checks that the directory or the bucket can be reached.
    pub(super) async fn check(&self) -> Result<()> {
        match &self.0 {
            Backend::Directory(directory) => directory.run(Directory::check).await,
            #[cfg(feature = "s3")]
            Backend::Bucket(bucket) => bucket.check().await,
        }
    }

    /// Lists the files that match a glob pattern, sorted by path. Names that begin with `.` or `_` are
    /// hidden. Fails if a matching file cannot be listed.
    pub(crate) async fn list(&self, pattern: Pattern) -> Result<Vec<Object>> {
        let (objects, listing) = self.survey(pattern.clone()).await?;
        let fault = listing.faults.into_iter().find(|(path, _)| pattern.matches(path));
        match fault {
            Some((path, error)) => Err(error.within(&path)),
            None => Ok(objects),
        }
    }

    /// Like [`list`](Self::list), but reports the unreadable paths and the tables in a [`Listing`] instead of
    /// failing. The caller fills in that listing's files.
    pub(super) async fn survey(&self, pattern: Pattern) -> Result<(Vec<Object>, Listing)> {
        match &self.0 {
            Backend::Directory(directory) => directory.run(move |directory| directory.list(&pattern)).await,
            #[cfg(feature = "s3")]
            Backend::Bucket(bucket) => bucket.list(&pattern).await,
        }
    }

    /// Looks for a Delta, Iceberg or Hudi table in these directories.
    pub(super) async fn find_table(&self, directories: Vec<String>) -> Result<Option<Table>> {
        match &self.0 {
            Backend::Directory(directory) => {
                directory.run(move |directory| directory.find_table(&directories)).await
            }
            #[cfg(feature = "s3")]
            Backend::Bucket(bucket) => bucket.find_table(&directories).await,
        }
    }

    /// The store's directory, if it is on disk.
    pub(super) fn directory(&self) -> Option<&Directory> {
        match &self.0 {
            Backend::Directory(directory) => Some(directory),
            #[cfg(feature = "s3")]
            Backend::Bucket(_) => None,
        }
    }

    /// The file of this path, if there is one.
    pub(crate) async fn find(&self, path: &str) -> Result<Option<Object>> {
        let path = path.to_owned();
        match &self.0 {
            Backend::Directory(directory) => directory.run(move |directory| directory.find(&path)).await,
            #[cfg(feature = "s3")]
            Backend::Bucket(bucket) => bucket.find(&path).await,
        }
    }

    /// Reads a range of a file. Fails with `conflict` if the file has another version now, and with
    /// `not_found` if it is gone.
    pub(crate) async fn read(&self, object: &Object, range: Range<u64>) -> Result<Bytes> {
        let object = object.clone();
        match &self.0 {
            Backend::Directory(directory) => {
                directory.run(move |directory| directory.read(&object, range)).await
            }
            #[cfg(feature = "s3")]
            Backend::Bucket(bucket) => bucket.read(&object, range).await,
        }
    }

    /// Creates a file with its directories, atomically and durably. Returns false, without a change, if it
    /// exists.
    pub(crate) async fn create(&self, path: &str, content: Bytes) -> Result<bool> {
        let path = path.to_owned();
        match &self.0 {
            Backend::Directory(directory) => {
                directory.run(move |directory| directory.create(&path, &content)).await
            }
            #[cfg(feature = "s3")]
            Backend::Bucket(bucket) => bucket.create(&path, content).await,
        }
    }

    /// The names of the files and subdirectories in a directory, sorted; none if it does not exist.
    pub(crate) async fn names(&self, directory: &str) -> Result<Vec<String>> {
        let path = directory.to_owned();
        let mut names = match &self.0 {
            Backend::Directory(directory) => directory.run(move |directory| directory.names(&path)).await,
            #[cfg(feature = "s3")]
            Backend::Bucket(bucket) => bucket.names(&path).await,
        }?;
        names.sort_unstable();
        Ok(names)
    }

    /// Removes a file, if it exists.
    pub(crate) async fn remove(&self, path: &str) -> Result<()> {
        let path = path.to_owned();
        match &self.0 {
            Backend::Directory(directory) => {
                directory.run(move |directory| directory.unlink(&path, false)).await
            }
            #[cfg(feature = "s3")]
            Backend::Bucket(bucket) => bucket.remove(&path).await,
        }
    }

    /// Removes an empty directory, if it exists. A bucket has none.
    pub(crate) async fn remove_directory(&self, path: &str) -> Result<()> {
        let Some(directory) = self.directory() else { return Ok(()) };
        let path = path.to_owned();
        directory.run(move |directory| directory.unlink(&path, true)).await
    }

    /// Checks that files can be created in a directory. It leaves nothing behind.
    pub(crate) async fn check_writable(&self, directory: &str) -> Result<()> {
        let path = directory.to_owned();
        match &self.0 {
            Backend::Directory(directory) => {
                directory.run(move |directory| directory.check_writable(&path)).await
            }
            #[cfg(feature = "s3")]
            Backend::Bucket(bucket) => bucket.check_writable(&path).await,
        }
    }
}
