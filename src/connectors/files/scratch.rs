//! Scratch space: temporary files for what a source connector cannot keep in memory, such as the rows of a
//! Parquet file that it sorts.

use std::{io, path::PathBuf};

use embergrid_types::Error;
use tempfile::SpooledTempFile;

use crate::Options;

/// A file up to this size stays in memory, and needs no descriptor.
const MEMORY_BYTES: usize = 32 << 10;
/// Temporary files leave this much of the disk free, or a tenth of the disk if that is less.
const RESERVED_BYTES: u64 = 2 << 30;

/// The directory of temporary files.
#[derive(Clone)]
pub(crate) struct Scratch(pub(crate) PathBuf);

impl Scratch {
    /// Prefers the node's data directory, because in a container it may be the only writable one.
    pub(crate) fn new(options: &Options) -> Self {
        Scratch(options.data_dir.clone().unwrap_or_else(std::env::temp_dir))
    }

    /// The number of bytes that a caller may store. It is half of the usable space, because a sort holds its
    /// rows twice: in its runs and in its output.
    pub(crate) fn capacity(&self) -> io::Result<u64> {
        let disk = rustix::fs::statvfs(&self.0)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let total = disk.f_blocks.saturating_mul(disk.f_frsize);
        let reserved = RESERVED_BYTES.min(total / 10);
        Ok(free.saturating_sub(reserved) / 2)
    }

    /// A file without a name, which does not outlast the process.
    pub(crate) fn file(&self) -> SpooledTempFile {
        SpooledTempFile::new_in(MEMORY_BYTES, &self.0)
    }

    /// Translates the error of a temporary file. The result is transient, since space can be freed. Its class
    /// is not `unavailable`, because a file source takes that to mean that its whole store is down.
    pub(crate) fn failed(error: io::Error) -> Error {
        Error::overloaded(format!("failed to use a temporary file: {error}"))
            .hint("the node's data directory, or else TMPDIR, must be writable and have free space")
    }
}
