//! The end of a node's write-ahead log, where the records of all its partitions are appended.
//!
//! [`Log::append`] encodes a record into a buffer, and links it to the previous record of its partition:
//! these records form the partition's *chain*. [`Log::flush`] writes the buffer to the open *segment*, the
//! newest file of the log. Syncing is left to [`Storage`](super::Storage).

use std::io;

use embergrid_types::{CatalogVersion, PartitionId};

use super::{
    Disk, File,
    chain::{Chain, Logged, Slot},
    manifest::FIRST_OFFSET,
    purge::{Horizon, NO_ENTRY},
    record::{self, ChainLink, Lsn},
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
    /// The state of each partition, indexed by its id.
    pub(super) slots: Vec<Slot>,
    /// The lowest catalog version of the entries in the open segment and the buffer. It tells whether a purge
    /// of erased data has to delete the segment.
    pub(super) oldest: CatalogVersion,
    /// The end of the part of the log that is purged.
    pub(super) horizon: Horizon,
    /// The last snapshot that was tried did not fit on the disk.
    pub(super) lacks_space: bool,
    /// The bytes that were written since the node has started.
    pub(super) total_bytes: u64,
    /// The node is stopping or its disk has failed, so nothing is written any more.
    pub(super) is_closed: bool,
}

impl Log {
    /// A log that continues in this segment, which has no records yet.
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

    /// The state of a partition, which is created on first use.
    pub(super) fn slot(&mut self, partition: PartitionId) -> &mut Slot {
        let index = usize::from(partition.0);
        if index >= self.slots.len() {
            self.slots.resize_with(index + 1, Slot::default);
        }
        &mut self.slots[index]
    }

    /// Appends a record to the buffer, and updates the state of its partition.
    pub(super) fn append(&mut self, partition: PartitionId, logged: &Logged<PackedEntry>) -> io::Result<()> {
        let lsn = self.end();
        let buffered_before = self.buffer.len();
        let previous = self.slot(partition).chain.as_ref().map_or(Lsn::default(), |chain| chain.last);
        record::encode(lsn.0, ChainLink { partition, previous }, logged, &mut self.buffer)?;

        // An address has 32 bits for the offset, and an overflow carries into the number of the segment.
        if self.end().segment() != lsn.segment() {
            return Err(io::Error::other(
                "failed to start a new log segment before the current one reached 4 GiB",
            ));
        }

        if let Logged::Entry(entry, _) = logged {
            self.oldest = self.oldest.min(entry.catalog());
        }

        // The first record that no snapshot covers pins the log from there on, because recovery needs it.
        let record_bytes = self.buffer.len() - buffered_before;
        let slot = self.slot(partition);
        match logged {
            Logged::Entry(entry, _) => {
                slot.pin.get_or_insert(lsn);
                if let Some(chain) = &mut slot.chain {
                    chain.push(entry.position().seq, lsn, record_bytes);
                }
            }
            Logged::Begin(_) => {
                slot.chain = Some(Chain::new(lsn));
                slot.pin = Some(lsn);
                slot.held = None;
            }
            Logged::Anchor => {
                // Until a snapshot names the new chain, recovery still uses the old one, so its pin stays.
                slot.chain = Some(Chain::new(lsn));
                slot.pin.get_or_insert(lsn);
            }
            Logged::Committed(_) => {
                slot.pin.get_or_insert(lsn);
                slot.last_commit = lsn;
            }
            Logged::Discard => {
                slot.chain = None;
                slot.pin = None;
                slot.held = None;
            }
        }
        Ok(())
    }

    /// Hands the buffer to the operating system. After an error the records stay buffered, and the next call
    /// writes them to the same offset.
    pub(super) fn flush(&mut self, disk: &dyn Disk) -> io::Result<()> {
        if self.buffer.is_empty() || self.is_closed {
            return Ok(());
        }

        disk.write(File::Segment(self.written.segment()), self.written.offset(), &self.buffer)?;
        self.written = self.end();
        self.total_bytes += self.buffer.len() as u64;

        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_BYTES);
        Ok(())
    }
}
