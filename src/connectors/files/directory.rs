//! The directory of a `files` connection: the backend of a [`Store`](super::Store) for a local disk.
//!
//! It gives files the semantics of an object store: a file appears atomically and only if its name is free,
//! and a read fails if the file has changed since it was listed. Every path is checked by a [`Confinement`],
//! which keeps it within the directories that the node and the connection allow.
//!
//! All calls block, so async code goes through [`Directory::run`].

use std::{
    collections::BTreeSet,
    fs::{self, File, Metadata},
    io::{self, ErrorKind, Write},
    ops::Range,
    os::{
        fd::OwnedFd,
        unix::fs::{FileExt, MetadataExt},
    },
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use embergrid_api::resource::connection::{FilesConnection, Serves};
use embergrid_catalog::Pattern;
use embergrid_types::{Class, Error, Result};
use rustix::{
    fs::{AtFlags, Mode, OFlags, SeekFrom, fsync, linkat, mkdirat, openat, seek, unlinkat},
    io::Errno,
};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Object, blocking,
    confine::{Confinement, failed},
    listing::Listing,
    tables::Table,
};
use crate::Options;

/// A directory under `connectors.roots`.
#[derive(Clone)]
pub(super) struct Directory {
    options: Arc<Options>,
    path: Arc<Path>,
    /// The relative directories that the connection allows; the empty path stands for all.
    allowed: Arc<[PathBuf]>,
    serves: Serves,
}

impl Directory {
    pub(super) fn new(options: &Arc<Options>, connection: &FilesConnection) -> Self {
        let allowed = match &connection.paths {
            Some(paths) => paths.iter().map(PathBuf::from).collect(),
            None => Arc::from([PathBuf::new()]),
        };
        Directory {
            options: options.clone(),
            path: Path::new(&connection.directory).into(),
            allowed,
            serves: connection.serves,
        }
    }

    fn confinement(&self) -> Confinement {
        Confinement::new(&self.options).serving(self.serves)
    }

    /// Reads may follow links, but only into the directories that the connection allows.
    pub(super) fn for_reading(&self) -> Result<Confinement> {
        self.confinement().within(&self.path, &self.allowed)
    }

    /// Writes follow no link, because the catalog tells the files of connectors apart by their paths.
    fn for_writing(&self) -> Result<Confinement> {
        self.confinement().within(&self.path, &[])
    }

    /// Runs blocking calls off the runtime's threads.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Directory) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let directory = self.clone();
        blocking(move || work(&directory)).await
    }

    /// Checks that the directory exists and may be read.
    pub(super) fn check(&self) -> Result<()> {
        let resolved = self.confinement().resolve(&self.path)?;
        fs::read_dir(resolved).map(drop).map_err(|error| failed("list", &self.path, error))
    }

    /// The full path of a relative one. Fails if `path` is not a valid relative path.
    pub(super) fn join(&self, path: &str) -> Result<PathBuf> {
        Pattern::check_relative(path)?;
        Ok(self.path.join(path))
    }

    /// Looks for a Delta, Iceberg or Hudi table in these relative directories, and above them within
    /// `connectors.roots`.
    pub(super) fn find_table(&self, directories: &[String]) -> Result<Option<Table>> {
        let within = self.for_reading()?;
        let roots = self.confinement();
        let resolved: Vec<_> =
            directories.iter().filter_map(|path| within.resolve(&self.path.join(path)).ok()).collect();
        let ancestors: BTreeSet<_> = resolved.iter().flat_map(|path| path.ancestors()).collect();
        Ok(ancestors.into_iter().filter(|path| roots.root_of(path, path).is_ok()).find_map(Table::at))
    }

    /// Opens the file with this [`file_id`]. Fails with `conflict` if the path names another one now.
    pub(super) fn open_listed(&self, path: &str, id: u64) -> Result<OpenFile> {
        let file = self.open(path)?;
        if file_id(&file.metadata()?) != id {
            return Err(Error::conflict(format!("the file `{path}` was replaced")));
        }
        Ok(file)
    }

    pub(super) fn open(&self, path: &str) -> Result<OpenFile> {
        let path = self.join(path)?;
        Ok(OpenFile { file: self.for_reading()?.open_file(&path)?, path })
    }

    pub(super) fn list(&self, pattern: &Pattern) -> Result<(Vec<Object>, Listing)> {
        let mut listing = Listing::default();
        let files = self.walk(pattern, &mut listing)?;
        Ok((files.into_iter().map(|file| object(file.path, &file.metadata)).collect(), listing))
    }

    pub(super) fn find(&self, path: &str) -> Result<Option<Object>> {
        // A directory that is not mounted is an error, and must not look like a missing file.
        self.check()?;
        let Some(file) = optional(self.open(path))? else { return Ok(None) };
        Ok(Some(object(path.to_owned(), &file.metadata()?)))
    }

    pub(super) fn read(&self, expected: &Object, range: Range<u64>) -> Result<Bytes> {
        let file = self.open(&expected.path)?;
        let bytes = file.read(range.start..range.end.min(expected.size))?;
        // The version is checked after the read, so that a write during the read is noticed too.
        if version(&file.metadata()?) != expected.version {
            return Err(Error::conflict(format!("the file `{}` has changed", expected.path)));
        }
        Ok(bytes.into())
    }

    /// Creates a file atomically. Returns false if it exists.
    ///
    /// The content is written to a hidden file, which is then hard-linked to its name. Unlike a rename, the
    /// link fails if that name is taken.
    pub(super) fn create(&self, path: &str, content: &[u8]) -> Result<bool> {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let full = self.join(path)?;
        let directory = self.create_directories(parent)?;

        let linked = with_temporary(&directory, |mut file, temporary| {
            file.write_all(content)?;
            file.sync_all()?;
            let is_new = match linkat(&directory, temporary, &directory, name, AtFlags::empty()) {
                Ok(()) => true,
                Err(Errno::EXIST) => false,
                Err(error) => return Err(error.into()),
            };
            fsync(&directory)?;
            Ok(is_new)
        });
        linked.map_err(|error| failed("create", &full, error))
    }

    pub(super) fn names(&self, path: &str) -> Result<Vec<String>> {
        let full = self.join(path)?;
        let Some(resolved) = optional(self.for_writing()?.resolve(&full))? else { return Ok(Vec::new()) };
        let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
        fs::read_dir(resolved)
            .and_then(|entries| entries.map(name).collect())
            .map_err(|error| failed("list", &full, error))
    }

    /// Removes a file or an empty directory, if it exists.
    pub(super) fn unlink(&self, path: &str, is_directory: bool) -> Result<()> {
        let full = self.join(path)?;
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let flags = if is_directory { AtFlags::REMOVEDIR } else { AtFlags::empty() };

        let Some(parent) = optional(self.for_writing()?.open(&self.path.join(parent)))? else {
            return Ok(());
        };
        optional(unlinkat(parent, name, flags).map_err(|error| failed("delete", &full, error)))?;
        Ok(())
    }

    /// Creates a relative directory and its missing parents durably, and opens it.
    fn create_directories(&self, path: &str) -> Result<OwnedFd> {
        let confinement = self.for_writing()?;
        let mut full = self.path.to_path_buf();
        let mut directory = confinement.open(&full)?;
        // A backup holds all rows of the cluster, so its directories are private to the node's user.
        let mode = Mode::from_raw_mode(if self.serves == Serves::Backups { 0o700 } else { 0o777 });

        for name in path.split('/').filter(|name| !name.is_empty()) {
            full.push(name);
            match mkdirat(&directory, name, mode) {
                Ok(()) => fsync(&directory).map_err(|error| failed("create", &full, error))?,
                Err(Errno::EXIST) => {}
                Err(error) => return Err(failed("create", &full, error)),
            }
            directory = confinement.open(&full)?;
        }
        Ok(directory)
    }

    /// Checks that [`create`](Self::create) can work, by making a file and a hard link in the directory, or
    /// in its nearest ancestor that exists.
    pub(super) fn check_writable(&self, path: &str) -> Result<()> {
        self.check()?;
        let full = self.join(path)?;
        let existing = full.ancestors().find(|above| above.exists()).unwrap_or(&self.path);
        let directory = self.for_writing()?.open(existing)?;

        let tried = with_temporary(&directory, |_, temporary| {
            let link = format!("{temporary}.link");
            linkat(&directory, temporary, &directory, &link, AtFlags::empty())?;
            Ok(unlinkat(&directory, &link, AtFlags::empty())?)
        });
        tried.map_err(|error| failed("create a file and a hard link in", existing, error))
    }
}

/// Calls `work` with a new hidden file and its name, and then removes that name.
fn with_temporary<T>(directory: &OwnedFd, work: impl FnOnce(File, &str) -> io::Result<T>) -> io::Result<T> {
    let name = format!(".embergrid-{:016x}.tmp", fastrand::u64(..));
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let file = openat(directory, &name, flags, Mode::from_raw_mode(0o666))?;
    let result = work(file.into(), &name);

    // An error of the work takes precedence over one of the cleanup.
    match unlinkat(directory, &name, AtFlags::empty()).map_err(io::Error::from) {
        Err(error) if result.is_ok() && error.kind() != ErrorKind::NotFound => Err(error),
        _ => result,
    }
}

/// A regular file, with its path for errors.
pub(super) struct OpenFile {
    file: File,
    path: PathBuf,
}

impl OpenFile {
    pub(super) fn metadata(&self) -> Result<Metadata> {
        self.file.metadata().map_err(|error| failed("read", &self.path, error))
    }

    /// Reads the bytes of a range, or fewer if the file ends before.
    pub(super) fn read(&self, range: Range<u64>) -> Result<Vec<u8>> {
        let mut bytes = vec![0; range.end.saturating_sub(range.start) as usize];
        let mut length = 0;
        while length < bytes.len() {
            match self.file.read_at(&mut bytes[length..], range.start + length as u64) {
                Ok(0) => bytes.truncate(length),
                Ok(more) => length += more,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(failed("read", &self.path, error)),
            }
        }
        Ok(bytes)
    }

    /// Counts the zero bytes at the start of the file, up to `size`.
    pub(super) fn leading_zeros(&self, size: u64) -> Result<u64> {
        // A sparse hole is skipped without reading it. `ENXIO` says that the file has no data at all.
        let mut zeros = match seek(&self.file, SeekFrom::Data(0)) {
            Ok(data_start) => data_start.min(size),
            Err(Errno::NXIO) => size,
            Err(_) => 0,
        };

        loop {
            let bytes = self.read(zeros..size.min(zeros + (16 << 10)))?;
            if bytes.is_empty() {
                return Ok(zeros);
            }
            match bytes.iter().position(|byte| *byte != 0) {
                Some(index) => return Ok(zeros + index as u64),
                None => zeros += bytes.len() as u64,
            }
        }
    }
}

fn object(path: String, metadata: &Metadata) -> Object {
    Object { path, size: metadata.len(), version: version(metadata) }
}

/// A hash of device and inode.
pub(super) fn file_id(metadata: &Metadata) -> u64 {
    xxh3_64(&[metadata.dev().to_le_bytes(), metadata.ino().to_le_bytes()].concat())
}

/// The version of a file on disk, which stands in for an ETag: its size and the time of its last write.
pub(super) fn version(metadata: &Metadata) -> String {
    format!("{}-{}.{:09}", metadata.len(), metadata.mtime(), metadata.mtime_nsec())
}

/// Turns `not_found` into `None`.
pub(super) fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.class == Class::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection(directory: &Path, paths: Option<Vec<String>>) -> FilesConnection {
        FilesConnection { directory: directory.to_str().unwrap().into(), paths, ..Default::default() }
    }

    #[test]
    fn links_stay_within_the_connection_and_writes_follow_none() {
        let top = tempfile::tempdir().unwrap();
        let at = |path: &str| top.path().join(path);
        for directory in ["staff", "uploads/own", "uploads/other"] {
            fs::create_dir_all(at(directory)).unwrap();
            fs::write(at(directory).join("1"), "x").unwrap();
        }
        for (link, target) in
            [("mount", "uploads"), ("uploads/own/far", "staff"), ("uploads/own/near", "uploads/other")]
        {
            std::os::unix::fs::symlink(at(target), at(link)).unwrap();
        }
        let options = Arc::new(Options { roots: vec![top.path().into()], ..Options::default() });
        let [whole, listed] = [None, Some(vec!["own".into()])]
            .map(|paths| Directory::new(&options, &connection(&at("mount"), paths)));

        assert!(whole.open("own/near/1").is_ok() && listed.open("own/1").is_ok());
        assert!(listed.create("own/new/1", b"x").unwrap());

        for rejected in [
            whole.list(&Pattern::new("own/far/*").unwrap()).map(drop),
            whole.open("own/far/1").map(drop),
            whole.open("own/far/missing").map(drop),
            listed.open("own/near/1").map(drop),
            whole.check_writable("own/near"),
            whole.create("own/near/2", b"x").map(drop),
        ] {
            assert!(rejected.unwrap_err().message.contains("symbolic link"));
        }
    }

    #[test]
    fn a_link_leads_no_other_connection_into_a_backup() {
        let top = tempfile::tempdir().unwrap();
        let vault = top.path().join("vault");
        let link = top.path().join("link");
        fs::create_dir(&vault).unwrap();
        std::os::unix::fs::symlink(&vault, &link).unwrap();
        let options = Arc::new(Options { roots: vec![top.path().into()], ..Options::default() });
        let own = Directory::new(
            &options,
            &FilesConnection { serves: Serves::Backups, ..connection(&vault, None) },
        );
        let other = Directory::new(&options, &connection(&link, None));
        let [metadata, rows, new] = ["metadata.json", "0000-0000.rows", "new"]
            .map(|name| format!("daily/20250301T023000.005Z-1a2b3c4d/{name}"));

        assert!(
            own.create(&metadata, b"x").unwrap()
                && own.create(&rows, b"x").unwrap()
                && own.open(&rows).is_ok()
        );

        for rejected in [
            other.open(&rows).map(drop),
            other.create(&new, b"x").map(drop),
            other.unlink(&rows, false),
            options.read_file(vault.join(&metadata).to_str().unwrap(), 1).map(drop),
        ] {
            assert!(rejected.unwrap_err().message.contains("scheduled backup"));
        }
        assert!(other.create("20250301T023000.005Z-export/1.csv", b"x").unwrap());
    }

    #[test]
    fn a_file_is_created_once_and_read_by_its_version() {
        let top = tempfile::tempdir().unwrap();
        let options = Arc::new(Options { roots: vec![top.path().into()], ..Options::default() });
        let directory = Directory::new(&options, &connection(top.path(), None));
        directory.check_writable("a/b").unwrap();
        assert_eq!(fs::read_dir(top.path()).unwrap().count(), 0);

        assert!(directory.create("a/b/1", b"first").unwrap());
        assert!(!directory.create("a/b/1", b"second").unwrap());
        assert_eq!(directory.list(&Pattern::new("a/**/*").unwrap()).unwrap().0[0].path, "a/b/1");
        let found = directory.find("a/b/1").unwrap().unwrap();
        assert_eq!(directory.read(&found, 1..4).unwrap(), "irs");

        fs::write(top.path().join("a/b/1"), "changed").unwrap();
        assert_eq!(directory.read(&found, 1..4).unwrap_err().class, Class::Conflict);
        assert_eq!(directory.find("a/c/1").unwrap(), None);
    }
}
