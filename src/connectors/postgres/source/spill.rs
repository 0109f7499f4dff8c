//! A byte buffer that spills to disk. The source holds back the deletes of a transaction in it until the
//! commit, and a transaction may delete more rows than fit in memory.

use std::{fs::File, io, os::unix::fs::FileExt};

use embergrid_core::reconciler::Buffer;

use crate::files::Scratch;

/// The most bytes that stay in memory.
const MEMORY_BYTES: usize = 2 << 20;

/// A buffer whose first records stay in memory, and whose later ones go to a temporary file.
pub(super) struct SpillBuffer {
    /// The directory for the temporary file.
    scratch: Scratch,
    memory: Vec<u8>,
    /// The file has a hole in place of `memory`, so positions are the same in both.
    file: Option<File>,
    /// The bytes that the disk could spare when the file was created.
    capacity: u64,
    /// The total bytes of all records.
    end: u64,
}

impl SpillBuffer {
    pub(super) fn new(scratch: Scratch) -> Self {
        SpillBuffer { scratch, memory: Vec::new(), file: None, capacity: 0, end: 0 }
    }

    /// The file, if the record at `position` is in it and not in memory.
    fn file_of(&self, position: u64) -> Option<&File> {
        if position < self.memory.len() as u64 { None } else { self.file.as_ref() }
    }
}

impl Buffer for SpillBuffer {
    fn reset(&mut self) {
        self.memory = Vec::new();
        self.file = None;
        self.end = 0;
    }

    fn end(&self) -> u64 {
        self.end
    }

    fn add(&mut self, record: &[u8]) -> io::Result<()> {
        if self.file.is_none() && self.memory.len() + record.len() > MEMORY_BYTES {
            let file = tempfile::tempfile_in(&self.scratch.0)?;
            self.capacity = self.scratch.capacity()?;
            self.file = Some(file);
        }

        match &self.file {
            Some(_) if self.end > self.capacity => return Err(io::ErrorKind::StorageFull.into()),
            Some(file) => file.write_all_at(record, self.end)?,
            None => self.memory.extend_from_slice(record),
        }
        self.end += record.len() as u64;
        Ok(())
    }

    fn read(&self, position: u64, out: &mut [u8]) -> io::Result<()> {
        match self.file_of(position) {
            Some(file) => file.read_exact_at(out, position)?,
            None => out.copy_from_slice(&self.memory[position as usize..][..out.len()]),
        }
        Ok(())
    }

    fn overwrite(&mut self, position: u64, bytes: &[u8]) -> io::Result<()> {
        match self.file_of(position) {
            Some(file) => file.write_all_at(bytes, position)?,
            None => self.memory[position as usize..][..bytes.len()].copy_from_slice(bytes),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::Fault;

    fn is_retried(error: io::Error) -> bool {
        matches!(Scratch::failed(error).into(), Fault::Transient(error) if error.is_transient())
    }

    #[test]
    fn records_are_read_and_overwritten_in_memory_and_on_disk() {
        let mut buffer = SpillBuffer::new(Scratch(std::env::temp_dir()));
        buffer.add(&vec![1; MEMORY_BYTES]).unwrap();
        buffer.add(&[1; 3]).unwrap();

        for at in [0, MEMORY_BYTES as u64] {
            let mut read = [0; 3];
            buffer.overwrite(at + 1, &[2]).unwrap();
            buffer.read(at, &mut read).unwrap();
            assert_eq!(read, [1, 2, 1]);
        }
    }

    #[test]
    fn a_failed_spill_is_transient() {
        let top = tempfile::tempdir().unwrap();
        let directory = top.path().join("scratch");
        let mut buffer = SpillBuffer::new(Scratch(directory.clone()));
        buffer.add(&vec![0; MEMORY_BYTES]).unwrap();
        assert!(is_retried(buffer.add(b"a").unwrap_err()), "the directory is missing");

        std::fs::create_dir(directory).unwrap();
        buffer.add(b"a").unwrap();
        buffer.capacity = MEMORY_BYTES as u64;
        assert!(is_retried(buffer.add(b"b").unwrap_err()), "the disk is full");
    }
}
