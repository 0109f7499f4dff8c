//! Sequential reads of a segment through a buffer of bounded size.

use std::io;

use bytes::Bytes;
use embergrid_types::CatalogVersion;

use super::{
    Disk, File,
    chain::Logged,
    manifest::FIRST_OFFSET,
    purge::NO_ENTRY,
    record::{HEADER_BYTES, Header, Lsn},
};
use crate::partition::PackedEntry;

/// Devices write at least so many bytes atomically.
const SECTOR_BYTES: u64 = 512;

/// A buffered reader of one segment. It holds one buffer, or one record if that is longer.
pub(super) struct SegmentReader<'a> {
    disk: &'a dyn Disk,
    number: u32,
    /// Nothing is read beyond this offset.
    length: u64,
    buffer_bytes: u64,
    /// The offset of the buffer in the file.
    start: u64,
    buffer: Vec<u8>,
}

impl<'a> SegmentReader<'a> {
    pub(super) fn new(disk: &'a dyn Disk, number: u32, length: u64, buffer_bytes: u64) -> Self {
        SegmentReader { disk, number, length, buffer_bytes, start: 0, buffer: Vec::new() }
    }

    /// The record at an offset, if its header is valid and the segment has all its bytes.
    pub(super) fn record(&mut self, offset: u64) -> io::Result<Option<(Header, &[u8])>> {
        match self.header(offset)? {
            Some(header) if offset + header.length as u64 <= self.length => {
                Ok(Some((header, self.bytes(offset, offset + header.length as u64)?)))
            }
            _ => Ok(None),
        }
    }

    /// The offset of the first record at or after this one.
    pub(super) fn next_record(&mut self, from: u64) -> io::Result<Option<u64>> {
        for offset in from..self.length {
            if self.record(offset)?.is_some() {
                return Ok(Some(offset));
            }
        }
        Ok(None)
    }

    /// The length of the segment without its torn end. A record is torn if the file ends in it or, after a
    /// restart of the machine, if it has a sector of zeros (as in etcd's `isTornEntry`). Anything else that
    /// is wrong is damage, and stays for recovery to find.
    pub(super) fn untorn_length(&mut self, is_same_boot: bool) -> io::Result<u64> {
        let mut at = self.length.min(FIRST_OFFSET);
        loop {
            let header = self.header(at)?;
            let end = at + header.map_or(HEADER_BYTES, |header| header.length) as u64;
            if end > self.length {
                return Ok(at);
            }
            let record = self.bytes(at, end)?;
            let is_valid = header.is_some_and(|header| header.body(record).is_some());
            if !is_valid && !is_same_boot && self.has_empty_sector(at, end)? {
                return Ok(at);
            }
            if header.is_none() {
                return Ok(self.length);
            }
            at = end;
        }
    }

    /// The lowest catalog version of the entries that can be read.
    pub(super) fn oldest_entry(&mut self) -> io::Result<CatalogVersion> {
        let mut at = FIRST_OFFSET;
        let mut oldest = NO_ENTRY;
        while let Some(found) = self.next_record(at)?
            && let Some((header, record)) = self.record(found)?
        {
            if let Some(Logged::<Bytes>::Entry(bytes, _)) = header.decode(record)
                && let Some(entry) = PackedEntry::new(bytes)
            {
                oldest = oldest.min(entry.catalog());
            }
            at = found + header.length as u64;
        }
        Ok(oldest)
    }

    fn has_empty_sector(&mut self, start: u64, end: u64) -> io::Result<bool> {
        for sector in start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES) {
            let piece = self.bytes((sector * SECTOR_BYTES).max(start), (sector + 1) * SECTOR_BYTES)?;
            if piece.iter().all(|byte| *byte == 0) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn header(&mut self, offset: u64) -> io::Result<Option<Header>> {
        let address = Lsn::new(self.number, offset).0;
        Ok(Header::parse(address, self.bytes(offset, offset + HEADER_BYTES as u64)?))
    }

    /// The bytes of a range, as far as the segment has them.
    fn bytes(&mut self, start: u64, end: u64) -> io::Result<&[u8]> {
        let end = end.min(self.length);
        if end <= start {
            return Ok(&[]);
        }
        if start < self.start || end > self.start + self.buffer.len() as u64 {
            let length = (end - start).max(self.buffer_bytes).min(self.length - start);
            self.buffer = self.disk.read(File::Segment(self.number), start, length as usize)?;
            self.start = start;
        }
        Ok(&self.buffer[(start - self.start) as usize..(end - self.start) as usize])
    }
}
