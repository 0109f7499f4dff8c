//! The end of the log, where records are appended.

use std::io;

use embergrid_types::{CatalogVersion, PartitionId};

use super::{
    Disk, File,
    chain::{Chain, Logged, Slot},
    manifest::FIRST_OFFSET,
    purge::{Horizon, NO_ENTRY},
    record::{self, Link, Lsn},
};
use crate::partition::PackedEntry;

/// The capacity that the buffer keeps after a large write.
const BUFFER_BYTES: usize = 1 << 20;

/// The state of the log. All workers share it, under one lock.
#[derive(Debug)]
pub(super) struct Log {
    /// Everything before this was passed to `write()`.
    pub(super) written: Lsn,
    /// The records after that. They stay here while the disk is full.
    buffer: Vec<u8>,
    /// By partition.
    pub(super) slots: Vec<Slot>,
    /// The lowest catalog version of the entries in the open segment and the buffer.
    pub(super) oldest: CatalogVersion,
    pub(super) horizon: Horizon,
    /// The last snapshot that was tried did not fit on the disk.
    pub(super) lacks_space: bool,
    /// Bytes written since the start.
    pub(super) total_bytes: u64,
    /// Nothing is written any more.
    pub(super) is_closed: bool,
}

impl Log {
    pub(super) fn new(segment: u32) -> Self {
        Log {
            written: Lsn::new(segment, FIRST_OFFSET),
            buffer: Vec::new(),
            slots: Vec::new(),
            oldest: NO_ENTRY,
            horizon: Horizon::default(),
            lacks_space: false,
            total_bytes: 0,
            is_closed: false,
        }
    }

    /// The address of the next record.
    pub(super) fn end(&self) -> Lsn {
        Lsn(self.written.0 + self.buffer.len() as u64)
    }

    pub(super) fn slot(&mut self, partition: PartitionId) -> &mut Slot {
        let at = usize::from(partition.0);
        if at >= self.slots.len() {
            self.slots.resize_with(at + 1, Slot::default);
        }
        &mut self.slots[at]
    }

    pub(super) fn append(&mut self, partition: PartitionId, logged: &Logged<PackedEntry>) -> io::Result<()> {
        let at = self.end();
        let before = self.buffer.len();
        let previous = self.slot(partition).chain.as_ref().map_or(Lsn::default(), |chain| chain.last);
        record::encode(at.0, Link { partition, previous }, logged, &mut self.buffer)?;
        if self.end().segment() != at.segment() {
            return Err(io::Error::other(
                "failed to start a new log segment before the current one reached 4 GiB",
            ));
        }
        if let Logged::Entry(entry, _) = logged {
            self.oldest = self.oldest.min(entry.catalog());
        }
        let bytes = self.buffer.len() - before;
        let slot = self.slot(partition);
        match logged {
            Logged::Entry(entry, _) => {
                slot.pin.get_or_insert(at);
                slot.chain.iter_mut().for_each(|chain| chain.push(entry.position().seq, at, bytes))
            }
            Logged::Begin(_) => (slot.chain, slot.pin, slot.held) = (Some(Chain::new(at)), Some(at), None),
            Logged::Anchor => (slot.chain, slot.pin) = (Some(Chain::new(at)), slot.pin.or(Some(at))),
            Logged::Committed(_) => (slot.pin, slot.last_commit) = (slot.pin.or(Some(at)), at),
            Logged::Discard => (slot.chain, slot.pin, slot.held) = (None, None, None),
        }
        Ok(())
    }

    /// Hands the buffer to the operating system.
    pub(super) fn flush(&mut self, disk: &dyn Disk) -> io::Result<()> {
        if !self.buffer.is_empty() && !self.is_closed {
            disk.write(File::Segment(self.written.segment()), self.written.offset(), &self.buffer)?;
            self.written = self.end();
            self.total_bytes += self.buffer.len() as u64;
            self.buffer.clear();
            self.buffer.shrink_to(BUFFER_BYTES);
        }
        Ok(())
    }
}
