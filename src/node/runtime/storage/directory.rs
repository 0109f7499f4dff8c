//! The directory with a node's log segments and snapshots. The storage layer does all I/O through the
//! [`Disk`] trait, so that the simulator can replace the disk. This module implements it on the real file
//! system, with a small cache of open files. A `File` only names a file; its handle is an `fs::File`.

use std::{collections::BTreeMap, fs, io, os::unix::fs::FileExt, path::PathBuf, sync::Arc};

use embergrid_control::private;
use embergrid_core::storage::{Disk, File, Space};
use parking_lot::Mutex;

/// The maximum number of cached file handles.
const MAX_OPEN: usize = 48;

/// A [`Disk`] backed by a directory of the file system. Errors include the file name.
pub(super) struct Directory {
    path: PathBuf,
    /// Segments, and the files that are being written.
    open: Mutex<BTreeMap<File, Arc<fs::File>>>,
}

impl Directory {
    pub(super) fn new(path: PathBuf) -> Self {
        Directory { path, open: Mutex::default() }
    }

    fn path_of(&self, file: File) -> PathBuf {
        self.path.join(file.to_string())
    }

    fn with<T>(&self, file: File, act: impl FnOnce(&fs::File) -> io::Result<T>) -> io::Result<T> {
        named(file, self.handle(file).and_then(|handle| act(&handle)))
    }

    fn handle(&self, file: File) -> io::Result<Arc<fs::File>> {
        if let Some(handle) = self.open.lock().get(&file) {
            return Ok(handle.clone());
        }

        let handle = Arc::new(fs::File::open(self.path_of(file))?);
        if let File::Segment(_) = file {
            self.keep_open(file, handle.clone());
        }
        Ok(handle)
    }

    /// Caches a handle, evicting the oldest segment if necessary: segments sort by their number, and before
    /// the files that are being written. An evicted segment is reopened read-only, which suffices because
    /// only the newest segments are written.
    fn keep_open(&self, file: File, handle: Arc<fs::File>) {
        let mut open = self.open.lock();
        if open.len() >= MAX_OPEN {
            open.pop_first();
        }
        open.insert(file, handle);
    }

    /// Closes a file outside the lock: closing a deleted file frees its blocks, which is slow.
    fn close(&self, file: File) {
        let handle = self.open.lock().remove(&file);
        drop(handle);
    }
}

impl Disk for Directory {
    fn list(&self) -> io::Result<Vec<(File, u64)>> {
        let mut files = Vec::new();
        for item in fs::read_dir(&self.path)? {
            let item = item?;
            if let Some(file) = item.file_name().to_str().and_then(File::parse) {
                match fs::metadata(item.path()) {
                    Ok(found) => files.push((file, found.len())),
                    // It has just been removed.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(files)
    }

    fn create(&self, file: File) -> io::Result<()> {
        // `private` gives the options for a file that only its owner may read.
        let created = private().read(true).write(true).create(true).truncate(true).open(self.path_of(file));
        self.keep_open(file, Arc::new(named(file, created)?));
        Ok(())
    }

    fn write(&self, file: File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.with(file, |handle| handle.write_all_at(bytes, offset))
    }

    fn read(&self, file: File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.with(file, |handle| handle.read_exact_at(&mut bytes, offset)).map(|()| bytes)
    }

    fn sync(&self, file: File) -> io::Result<()> {
        self.with(file, fs::File::sync_data)
    }

    fn rename(&self, from: File, to: File) -> io::Result<()> {
        self.close(from);
        named(to, fs::rename(self.path_of(from), self.path_of(to)))
    }

    fn remove(&self, file: File) -> io::Result<()> {
        let removed = fs::remove_file(self.path_of(file));
        self.close(file);
        match removed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => named(file, removed),
        }
    }

    fn sync_directory(&self) -> io::Result<()> {
        fs::File::open(&self.path)?.sync_all()
    }

    fn space(&self) -> io::Result<Space> {
        let system = rustix::fs::statvfs(&self.path)?;
        // Some network file systems report no size at all.
        let bytes = |blocks: u64| {
            if system.f_blocks == 0 { u64::MAX } else { blocks.saturating_mul(system.f_frsize) }
        };
        Ok(Space { free: bytes(system.f_bavail), total: bytes(system.f_blocks) })
    }

    fn path(&self) -> String {
        self.path.display().to_string()
    }
}

/// Adds the file's name to an error.
fn named<T>(file: File, result: io::Result<T>) -> io::Result<T> {
    result.map_err(|error| io::Error::new(error.kind(), format!("{file}: {error}")))
}
