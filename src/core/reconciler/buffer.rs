//! The storage of the deletes that wait for their commit. A transaction may have more of them than fit into
//! memory.

use std::io;

/// An append-only buffer of records that can be overwritten in place. An access must lie within one record.
pub trait Buffer {
    /// Drops all records, and frees their space.
    fn reset(&mut self);

    /// The position of the next record.
    fn end(&self) -> u64;

    /// Adds a record at the end.
    fn add(&mut self, record: &[u8]) -> io::Result<()>;

    /// Fills `out` with the bytes from a position on.
    fn read(&self, at: u64, out: &mut [u8]) -> io::Result<()>;

    /// Replaces the bytes from a position on.
    fn overwrite(&mut self, at: u64, bytes: &[u8]) -> io::Result<()>;
}

/// A buffer that stays in memory.
impl Buffer for Vec<u8> {
    fn reset(&mut self) {
        *self = Vec::new();
    }

    fn end(&self) -> u64 {
        self.len() as u64
    }

    fn add(&mut self, record: &[u8]) -> io::Result<()> {
        self.extend_from_slice(record);
        Ok(())
    }

    fn read(&self, at: u64, out: &mut [u8]) -> io::Result<()> {
        out.copy_from_slice(&self[at as usize..][..out.len()]);
        Ok(())
    }

    fn overwrite(&mut self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self[at as usize..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }
}
