//! One stream, at the backups' end: the entries in its batches that are not applied yet, and the
//! acknowledgement that is due.

use std::{collections::BTreeSet, mem};

use embergrid_base::mutant::Mutant;
use embergrid_types::{PartitionId, Seq};

use super::{
    message::{Acknowledgement, Batch, Echo, StreamId},
    queue::AckQueue,
};

#[derive(Default)]
pub(super) struct Receiver {
    stream: StreamId,
    /// The last batch that was taken.
    number: u64,
    is_broken: bool,
    attached: BTreeSet<PartitionId>,
    /// The partitions that only the sender takes to be attached.
    refused: BTreeSet<PartitionId>,
    received: AckQueue<Received>,
    echo: Option<Echo>,
    is_acknowledgement_due: bool,
}

/// An entry in a batch.
struct Received {
    batch: u64,
    partition: PartitionId,
    seq: Seq,
}

impl Receiver {
    pub(super) fn is_in_use(&self) -> bool {
        !self.attached.is_empty()
    }

    /// Whether all entries are applied.
    pub(super) fn is_idle(&self) -> bool {
        self.received.oldest().is_none()
    }

    pub(super) fn attached(&self) -> Vec<PartitionId> {
        self.attached.iter().copied().collect()
    }

    /// Returns whether a batch is new and leaves no gap. The caller then has to take its records, and to
    /// grant the leases of its stamp.
    pub(super) fn take(&mut self, batch: &Batch) -> bool {
        if batch.stream > self.stream {
            *self = Receiver { stream: batch.stream, ..Receiver::default() };
        }
        let has_records = !batch.records.is_empty();
        if batch.stream < self.stream || (has_records && batch.number <= self.number) {
            return false;
        }
        if self.is_broken
            || (batch.number - u64::from(has_records) > self.number && !Mutant::IgnoresStreamGaps.is_on())
        {
            self.break_off();
            return false;
        }
        self.number = self.number.max(batch.number);
        if let Some(stamp_us) = batch.stamp_us {
            (self.echo, self.is_acknowledgement_due) = (Some(Echo { batch: batch.number, stamp_us }), true);
        }
        true
    }

    /// Takes no more of this stream, and tells its sender.
    pub(super) fn break_off(&mut self) {
        *self = Receiver {
            stream: self.stream,
            is_broken: true,
            is_acknowledgement_due: true,
            ..Receiver::default()
        };
    }

    pub(super) fn attach(&mut self, partition: PartitionId, after: Seq) {
        self.attached.insert(partition);
        self.push(partition, after);
    }

    /// Notes an entry of the last batch.
    pub(super) fn push(&mut self, partition: PartitionId, seq: Seq) {
        self.received.push(Received { batch: self.number, partition, seq });
    }

    /// Detaches a partition and forgets its entries. Returns whether the sender has taken it to be attached.
    pub(super) fn detach(&mut self, partition: PartitionId) -> bool {
        if !self.attached.remove(&partition) {
            return self.refused.remove(&partition);
        }
        self.received.retain(|received| received.partition != partition);
        // The rest of a batch may have waited for it.
        self.is_acknowledgement_due = true;
        true
    }

    /// Detaches a partition, and says so until the sender has detached it too.
    pub(super) fn refuse(&mut self, partition: PartitionId) {
        self.detach(partition);
        self.refused.insert(partition);
        self.is_acknowledgement_due = true;
    }

    pub(super) fn is_refused(&self, partition: PartitionId) -> bool {
        self.refused.contains(&partition)
    }

    /// Finds the entries that may be acknowledged by now.
    #[inline]
    pub(super) fn note_logged(&mut self, is_logged: impl Fn(PartitionId, Seq) -> bool) {
        while self.received.acknowledge_if(|next| is_logged(next.partition, next.seq)).is_some() {
            self.is_acknowledgement_due = true;
        }
    }

    /// Takes the oldest entry, if the commit mark has passed it.
    #[inline]
    pub(super) fn next_committed(&mut self, mark: u64) -> Option<(PartitionId, Seq)> {
        let oldest =
            self.received.pop_if(|oldest| oldest.batch <= mark || Mutant::AppliesBeyondMark.is_on())?;
        Some((oldest.partition, oldest.seq))
    }

    #[inline]
    pub(super) fn take_acknowledgement(&mut self) -> Option<Acknowledgement> {
        mem::take(&mut self.is_acknowledgement_due).then(|| Acknowledgement {
            stream: self.stream,
            upto: (!self.is_broken)
                .then(|| self.received.oldest_unacknowledged().map_or(self.number, |next| next.batch - 1)),
            echo: self.echo.take(),
            refused: self.refused.iter().copied().collect(),
        })
    }
}
