//! The temporary files in which jobs and queries sort what does not fit into their memory.
//!
//! A file has no name, so the system frees it when it is closed, also after a crash. It is in the data
//! directory if the node has one, because the system's directory for temporary files is often in memory.

use std::{
    env,
    fs::File,
    io::{self, Write},
    os::unix::fs::FileExt,
    path::PathBuf,
};

use embergrid_core::job::Scratch;
use embergrid_types::{Error, Result};

use crate::{budget::Reservation, runtime::Grid};

/// The [`Scratch`] of a node.
#[derive(Debug)]
struct TemporaryFile {
    directory: PathBuf,
    /// It is created by the first write, because most sorts need none.
    file: Option<File>,
    /// The memory of a query's sort. Jobs have none, because they divide a budget of their own.
    memory: Option<Reservation>,
}

impl Grid {
    /// The temporary file for a sort. The sort charges its memory to `memory`, if there is one.
    pub fn scratch(&self, memory: Option<Reservation>) -> Box<dyn Scratch> {
        let directory = self.inner.options.data_dir.clone().unwrap_or_else(env::temp_dir);
        Box::new(TemporaryFile { directory, file: None, memory })
    }
}

impl TemporaryFile {
    /// The error is not transient: a job that tried again would fill the disk again.
    fn failure(&self, error: &io::Error) -> Error {
        let directory = self.directory.display();
        Error::invalid(format!("failed to sort events in a temporary file in `{directory}`: {error}"))
            .hint("free some space on that disk, and then try again")
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(tempfile::tempfile_in(&self.directory)?),
        };
        file.write_all(bytes)
    }
}

impl Scratch for TemporaryFile {
    fn reserve(&mut self, bytes: usize) -> Result<()> {
        self.memory.as_ref().map_or(Ok(()), |memory| memory.grow_to(bytes))
    }

    fn append(&mut self, bytes: &[u8]) -> Result<()> {
        self.write(bytes).map_err(|error| self.failure(&error))
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<()> {
        let file = self.file.as_ref().ok_or_else(|| Error::internal("a sort reads before it has written"))?;
        file.read_exact_at(buffer, offset).map_err(|error| self.failure(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_no_name_and_returns_what_was_appended() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = TemporaryFile { directory: directory.path().into(), file: None, memory: None };
        file.append(b"abc").unwrap();
        file.append(b"def").unwrap();

        let mut read = [0; 3];
        file.read(2, &mut read).unwrap();
        assert_eq!(&read, b"cde");
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_full_disk_is_an_error_that_names_the_directory() {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let mut file = TemporaryFile { directory: "/data".into(), file: Some(full), memory: None };

        let error = file.append(b"abc").unwrap_err();
        assert!(error.message.contains("`/data`: No space left") && !error.is_transient(), "{error}");
    }
}
