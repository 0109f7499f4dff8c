//! The messages of a link.
//!
//! The records of a batch are bytes, which the backups keep as they are:
//!
//! ```text
//! kind (1)
//! partition (2)   little-endian, as the length is
//! length (4)      of the body
//! body            a packed entry, an attachment in bincode, or nothing
//! ```

use bytes::{Buf, Bytes};
use embergrid_types::{Incarnation, PartitionId, codec};
use serde::{Deserialize, Serialize};

use crate::{
    partition::{Attachment, Entry, PackedEntry, Packer},
    worker::Envelope,
};

const ENTRY: u8 = 0;
const ATTACH: u8 = 1;
const DETACH: u8 = 2;

/// One worker of one process of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerId {
    pub(super) incarnation: Incarnation,
    pub(super) number: u16,
    pub(super) workers: u16,
    /// The worker's replicas log their entries, so these need the rows that they replace.
    pub(super) is_durable: bool,
}

impl WorkerId {
    pub(super) fn owns(&self, partition: PartitionId) -> bool {
        partition.0.checked_rem(self.workers) == Some(self.number)
    }
}

/// A message from one worker to another, for both directions of their link.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LinkMessage {
    pub(super) from: WorkerId,
    /// The number of the receiving worker. A node that has no such worker drops the message.
    pub(in crate::worker) to: u16,
    pub(super) batch: Option<Batch>,
    pub(super) acknowledgement: Option<Acknowledgement>,
    /// Messages for any partitions of the receiving node, which share the packet. Routing takes them out.
    pub(in crate::worker) envelopes: Vec<Envelope>,
}

/// The contents of a [`LinkMessage`], for an observer such as the simulator.
#[derive(Debug, Default)]
pub struct LinkSummary {
    /// The partition of each entry.
    pub entries: Vec<PartitionId>,
    /// The number of partitions that it detaches.
    pub detached: usize,
    /// The number of partitions that it refuses.
    pub refused: usize,
    /// The message reports a gap in the stream of the other direction.
    pub is_broken: bool,
}

impl LinkMessage {
    /// Summarizes the message, up to the first malformed record.
    pub fn summary(&self) -> LinkSummary {
        let mut summary = LinkSummary::default();
        if let Some(Acknowledgement { upto, refused, .. }) = &self.acknowledgement {
            (summary.refused, summary.is_broken) = (refused.len(), upto.is_none());
        }
        let mut records = self.batch.as_ref().map(|batch| batch.records.clone()).unwrap_or_default();
        while let Some((partition, record)) = LinkRecord::take(&mut records) {
            match record {
                LinkRecord::Entry(_) => summary.entries.push(partition),
                LinkRecord::Attach(_) => {}
                LinkRecord::Detach => summary.detached += 1,
            }
        }
        summary
    }
}

/// Names one stream of a worker. Later ones are greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct StreamId {
    pub(super) incarnation: Incarnation,
    pub(super) number: u64,
}

/// From primaries to their backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Batch {
    pub(super) stream: StreamId,
    /// Counts the batches of the stream from 1. A batch without records repeats the last number, so it may be
    /// overtaken.
    pub(super) number: u64,
    /// The entries of attached partitions are committed up to this batch.
    pub(super) mark: u64,
    /// Asks for leases: the time of sending, on the primaries' clock.
    pub(super) stamp_us: Option<u64>,
    pub(super) records: Bytes,
}

/// From backups to their primaries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Acknowledgement {
    pub(super) stream: StreamId,
    /// The entries are logged up to this batch. None if the stream is broken.
    pub(super) upto: Option<u64>,
    pub(super) echo: Option<Echo>,
    /// The partitions that neither of these counts for.
    pub(super) refused: Vec<PartitionId>,
}

/// Grants the leases that a batch has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Echo {
    pub(super) batch: u64,
    pub(super) stamp_us: u64,
}

/// The content of a record.
pub(super) enum LinkRecord {
    Entry(PackedEntry),
    Attach(Attachment),
    Detach,
}

impl LinkRecord {
    /// Splits the first record off. None if it is malformed.
    #[inline]
    pub(super) fn take(records: &mut Bytes) -> Option<(PartitionId, LinkRecord)> {
        let [kind, low, high, length @ ..] = *records.first_chunk::<7>()?;
        records.advance(7);
        let length = u32::from_le_bytes(length) as usize;
        let body = (length <= records.len()).then(|| records.split_to(length))?;
        let record = match kind {
            ENTRY => LinkRecord::Entry(PackedEntry::new(body)?),
            ATTACH => LinkRecord::Attach(codec::decode(&body).ok()?),
            DETACH => LinkRecord::Detach,
            _ => return None,
        };
        Some((PartitionId(u16::from_le_bytes([low, high])), record))
    }
}

/// The records of a batch that is being built.
#[derive(Debug, Default)]
pub(super) struct Records(pub(super) Vec<u8>);

impl Records {
    /// Returns the size of the packed entry.
    pub(super) fn entry(&mut self, partition: PartitionId, entry: &Entry, with_replaced: bool) -> u32 {
        self.push(ENTRY, partition, |out| match with_replaced {
            true => Packer::new(out).entry(entry),
            false => Packer::new(out).entry_without_replaced(entry),
        })
    }

    pub(super) fn attach(&mut self, partition: PartitionId, attachment: Attachment) {
        self.push(ATTACH, partition, |out| {
            codec::encode_into(&attachment, out).expect("numbers can be encoded");
        });
    }

    pub(super) fn detach(&mut self, partition: PartitionId) {
        self.push(DETACH, partition, |_| ());
    }

    fn push(&mut self, kind: u8, partition: PartitionId, body: impl FnOnce(&mut Vec<u8>)) -> u32 {
        let [low, high] = partition.0.to_le_bytes();
        self.0.extend_from_slice(&[kind, low, high, 0, 0, 0, 0]);
        let start = self.0.len();
        body(&mut self.0);
        let length = u32::try_from(self.0.len() - start).expect("entries are bounded far below 4 GiB");
        self.0[start - size_of::<u32>()..start].copy_from_slice(&length.to_le_bytes());
        length
    }
}
