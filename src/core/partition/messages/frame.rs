//! Frames: the messages between the replicas of one partition.
//!
//! Every frame travels between the primary and one other replica. The primary asks, and the replica answers:
//!
//! | purpose | from the primary | to the primary |
//! |---|---|---|
//! | replicating entries | `Prepare` | `Prepared`, `Behind`, `Lacks` |
//! | renewing the primary's lease | `Beacon` | `Lease` |
//! | copying the partition to a new replica (a *fill*) | `Fill` | `Filled` |
//! | comparing the rows | `Compare` | `Checksum` |
//! | checking a primary that has restarted from disk | `Survey` | `Surveyed` |
//!
//! In steady state, entries and heartbeats travel on a link that many partitions share instead. Frames then
//! only take over after a change of the configuration, or when the link stalls.

use std::sync::Arc;

use embergrid_types::{Epoch, Generation, JoinId, NodeId, PartitionId, Position, Seq};
use serde::{Deserialize, Serialize};

use crate::partition::replica::{entry::Entry, snapshot::Part};

/// One message between two replicas. It may be lost, duplicated or reordered, which only costs time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Frame {
    /// The partition.
    pub partition: PartitionId,
    /// The sender's generation, which increases when the partition is reset or recovered.
    pub generation: Generation,
    /// The epoch of the sender's configuration. The receiver drops frames of any other epoch than its own,
    /// and the sender repeats them.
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
        /// The time of sending, on the primary's clock.
        sent_us: u64,
        /// The commit point.
        committed: Seq,
    },
    /// To the primary: the lease is granted. If this replica is promoted, it waits until the lease has run
    /// out.
    Lease {
        /// The `sent_us` of the heartbeat that it answers.
        sent_us: u64,
    },
    /// From the primary to a *learner*, a new replica: a part of the copy that the learner starts from.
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
    /// From a primary that has restarted from disk and is not verified yet: asks whether the receiver's copy
    /// has more. It also goes to nodes that have left the partition but kept their copy.
    Survey {
        /// The end of the primary's log.
        end: Position,
    },
    /// To the primary: the answer to a survey.
    Surveyed {
        /// The node with the copy.
        node: NodeId,
        /// Its commit point, if it is a finished copy.
        committed: Option<Position>,
        /// The copy's standing relative to the primary's log.
        standing: Standing,
    },
    /// To the primary, from a backup that has restarted from disk: its log lacks the entry that a `Prepare`
    /// continues from.
    Lacks {
        /// The entry.
        seq: Seq,
    },
}

/// A learner's answer to a part of a fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The part is applied.
    Taken,
    /// The checksum is as of another entry than the last one that the learner has applied, so a new one is
    /// needed.
    Missed,
    /// The rows differ from the primary's: the fill has failed.
    Differs,
    /// The learner has kept its state up to this entry, and may only need the entries after it.
    Has(Position),
    /// The part, or the complete copy, is on its way to the disk. `Taken` follows when it is there.
    Saving,
    /// The learner has a disk and no state, so it wants the primary's older log before the copy.
    WantsLog,
}

/// The result of comparing a copy with the log of an unverified primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// The copy has entries that the primary lacks, and that may be committed.
    Ahead,
    /// The copy has no such entries. That proves little, because it may be out of date itself.
    NotAhead,
    /// The copy has no such entries, and is known to have every committed one. So the primary has them too.
    Vouches,
}

impl Frame {
    /// Its approximate size on the wire, in bytes.
    pub fn payload(&self) -> usize {
        let body = match &self.body {
            Body::Prepare { entries, .. } => entries.iter().map(|entry| entry.payload()).sum(),
            Body::Fill { part, .. } => part.payload(),
            _ => 0,
        };
        size_of::<Frame>() + body
    }
}
