//! Scratch space: temporary files for what a source cannot keep in memory.

use std::{io, path::PathBuf};

use embergrid_types::Error;
use tempfile::SpooledTempFile;

use crate::Options;

/// A file up to this size stays in memory, and needs no descriptor.
const MEMORY_BYTES: usize = 32 << 10;
/// Temporary files leave this much of the disk free, or a tenth of a small one.
const RESERVED_BYTES: u64 = 2 << 30;

/// The directory of temporary files.
#[derive(Clone)]
pub(crate) struct Scratch(pub(crate) PathBuf);

impl Scratch {
    /// Prefers the data directory: in a container, no other may be writable.
    pub(crate) fn new(options: &Options) -> Self {
        Scratch(options.data_dir.clone().unwrap_or_else(std::env::temp_dir))
    }

    /// The bytes that fit twice, as a sort needs.
    pub(crate) fn capacity(&self) -> io::Result<u64> {
        let disk = rustix::fs::statvfs(&self.0)?;
        let [free, total] = [disk.f_bavail, disk.f_blocks].map(|blocks| blocks.saturating_mul(disk.f_frsize));
        Ok(free.saturating_sub(RESERVED_BYTES.min(total / 10)) / 2)
    }

    /// A file without a name, which does not outlast the process.
    pub(crate) fn file(&self) -> SpooledTempFile {
        SpooledTempFile::new_in(MEMORY_BYTES, &self.0)
    }

    /// The error is transient, since space can be freed. It is not `unavailable`, by which a file source
    /// knows that its store is down.
    pub(crate) fn failed(error: io::Error) -> Error {
        Error::overloaded(format!("failed to use a temporary file: {error}"))
            .hint("the node's data directory, or else TMPDIR, must be writable and have free space")
    }
}
