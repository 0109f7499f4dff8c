//! The messages between the replicas of a partition.

use std::sync::Arc;

use embergrid_types::{Epoch, Generation, JoinId, NodeId, PartitionId, Position, Seq};
use serde::{Deserialize, Serialize};

use crate::partition::replica::{entry::Entry, snapshot::Part};

/// One message. It may be lost, duplicated or reordered: that costs time and nothing else.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Frame {
    /// The partition.
    pub partition: PartitionId,
    /// The sender's generation.
    pub generation: Generation,
    /// The sender's epoch. The receiver drops frames of any other epoch than its own; the sender repeats
    /// them.
    pub epoch: Epoch,
    /// The sender.
    pub from: JoinId,
    /// The receiver.
    pub to: JoinId,
    /// The content.
    pub body: Body,
}

/// The content of a frame.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Body {
    /// From the primary: append these entries (Raft's AppendEntries).
    Prepare {
        /// The position before the first of them, which the receiver must have.
        prev: Position,
        /// The entries, in order. Empty if the frame only asks for an acknowledgement.
        entries: Vec<Arc<Entry>>,
        /// The commit point.
        committed: Seq,
    },
    /// To the primary: this replica has the primary's entries up to here.
    Prepared {
        /// The last of them.
        upto: Seq,
    },
    /// To the primary: entries after this one are missing.
    Behind {
        /// The last entry that is known to be the primary's.
        has: Seq,
    },
    /// From the primary: a heartbeat, which asks for a lease.
    Beacon {
        /// When it was sent, on the primary's clock.
        sent_us: u64,
        /// The commit point.
        committed: Seq,
    },
    /// To the primary: the lease is granted. This replica will not be promoted before it has run out.
    Lease {
        /// When the heartbeat was sent.
        sent_us: u64,
    },
    /// From the primary to a learner: a part of the copy that the learner starts from.
    Fill {
        /// The epoch in which this fill began. A fill of a later epoch starts over.
        fill: Epoch,
        /// The number of the part, from 0.
        number: u32,
        /// The part.
        part: Part,
    },
    /// To the primary: the result of a part.
    Filled {
        /// The epoch in which the fill began.
        fill: Epoch,
        /// The number of the part.
        number: u32,
        /// The result.
        verdict: Verdict,
    },
    /// From the primary: asks for the checksum of the rows.
    Compare {
        /// The committed entry as of which they are compared.
        at: Position,
    },
    /// To the primary: the checksum of the rows.
    Checksum {
        /// The entry as of which it was computed.
        at: Position,
        /// The checksum over all rows.
        checksum: u64,
    },
    /// From an unverified primary, also to former holders: asks whether their copy has more.
    Survey {
        /// The end of the primary's log.
        end: Position,
    },
    /// To the primary: the answer.
    Surveyed {
        /// The node with the copy.
        node: NodeId,
        /// Its commit point, if it is a finished copy.
        committed: Option<Position>,
        /// The copy's standing relative to the primary's log.
        standing: Standing,
    },
    /// From an unverified backup: its log does not have the entry that the primary's frame follows.
    Lacks {
        /// The entry.
        seq: Seq,
    },
}

/// The result of a part of a fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// It is applied.
    Taken,
    /// The checksum is as of another entry than the last one that is applied: another comparison is needed.
    Missed,
    /// The rows differ from the primary's: the fill has failed.
    Differs,
    /// The learner has kept its state up to this entry.
    Has(Position),
    /// The part, or the complete copy, is on its way to the disk.
    Saving,
    /// The learner has a disk and no state: the log is to be shipped first.
    WantsLog,
}

/// The result of comparing a copy with the log of an unverified primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// It has entries that the primary lacks, and that may be committed.
    Ahead,
    /// It has none, but may be behind itself.
    NotAhead,
    /// It has none, and is known to have every committed entry. So the primary has them too.
    Vouches,
}

impl Frame {
    /// About how many bytes it takes on the wire.
    pub fn payload(&self) -> usize {
        let body = match &self.body {
            Body::Prepare { entries, .. } => entries.iter().map(|entry| entry.payload()).sum(),
            Body::Fill { part, .. } => part.payload(),

            _ => 0,
        };
        size_of::<Frame>() + body
    }
}
