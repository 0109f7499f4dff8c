//! The storage in which the deletes of an upstream transaction wait for its commit.
//!
//! A transaction may have more deletes than fit into memory, and this crate does no I/O. So the PostgreSQL
//! source implements [`Buffer`] with a temporary file, while tests and the simulator use a `Vec<u8>`.

use std::io;

/// An append-only buffer of records that can be overwritten in place. Positions are in bytes, and each read
/// or overwrite must lie within one record.
pub trait Buffer {
    /// Drops all records, and frees their space.
    fn reset(&mut self);

    /// The position of the next record.
    fn end(&self) -> u64;

    /// Adds a record at the end.
    fn add(&mut self, record: &[u8]) -> io::Result<()>;

    /// Fills `out` with the bytes from `position` on.
    fn read(&self, position: u64, out: &mut [u8]) -> io::Result<()>;

    /// Replaces the bytes from `position` on.
    fn overwrite(&mut self, position: u64, bytes: &[u8]) -> io::Result<()>;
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

    fn read(&self, position: u64, out: &mut [u8]) -> io::Result<()> {
        out.copy_from_slice(&self[position as usize..][..out.len()]);
        Ok(())
    }

    fn overwrite(&mut self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self[position as usize..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }
}
