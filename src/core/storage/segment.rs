//! Reads one segment of the write-ahead log during recovery, through a buffer of bounded size.
//!
//! The reader also tells a *torn* end from damage. A write that a crash has interrupted leaves a torn record
//! at the end of the log, which is expected, and is dropped. Any other invalid record is damage.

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

/// The size of a sector. A device writes at least this many bytes atomically.
const SECTOR_BYTES: u64 = 512;

/// A buffered reader of one segment. It holds one buffer, or one record if that is longer.
pub(super) struct SegmentReader<'a> {
    disk: &'a dyn Disk,
    number: u32,
    /// Nothing is read beyond this offset.
    length: u64,
    /// The bytes that one read asks for, unless a record is longer.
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
        let Some(header) = self.header(offset)? else { return Ok(None) };
        let end = offset + header.length as u64;
        if end > self.length {
            return Ok(None);
        }
        Ok(Some((header, self.bytes(offset, end)?)))
    }

    /// The offset of the first record at or after `from`. It tries every byte, so it finds the end of a
    /// damaged part.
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
        let mut offset = self.length.min(FIRST_OFFSET);
        loop {
            let header = self.header(offset)?;
            let end = offset + header.map_or(HEADER_BYTES, |header| header.length) as u64;
            if end > self.length {
                return Ok(offset);
            }

            // Only a restart of the machine can lose some sectors of a write and keep later ones.
            let record = self.bytes(offset, end)?;
            let is_valid = header.is_some_and(|header| header.body(record).is_some());
            if !is_valid && !is_same_boot && self.has_empty_sector(offset, end)? {
                return Ok(offset);
            }

            // A damaged header does not say where the next record begins, so the whole rest is kept.
            if header.is_none() {
                return Ok(self.length);
            }
            offset = end;
        }
    }

    /// The lowest catalog version of the entries that can be read. It tells whether the segment predates an
    /// erasure of data, and so has to be deleted.
    pub(super) fn oldest_entry(&mut self) -> io::Result<CatalogVersion> {
        let mut from = FIRST_OFFSET;
        let mut oldest = NO_ENTRY;
        while let Some(offset) = self.next_record(from)?
            && let Some((header, record)) = self.record(offset)?
        {
            // The entry stays packed, because only its version is needed.
            if let Some(Logged::<Bytes>::Entry(bytes, _)) = header.decode(record)
                && let Some(entry) = PackedEntry::new(bytes)
            {
                oldest = oldest.min(entry.catalog());
            }
            from = offset + header.length as u64;
        }
        Ok(oldest)
    }

    /// Whether one of the sectors that overlap `start..end` has only zeros, not counting any bytes before
    /// `start`.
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

        let is_buffered = self.start <= start && end <= self.start + self.buffer.len() as u64;
        if !is_buffered {
            let length = (end - start).max(self.buffer_bytes).min(self.length - start);
            self.buffer = self.disk.read(File::Segment(self.number), start, length as usize)?;
            self.start = start;
        }
        Ok(&self.buffer[(start - self.start) as usize..(end - self.start) as usize])
    }
}
