//! One stream, at the primaries' end: its batches, and the entries in them that are not committed yet.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
};

use bytes::Bytes;
use embergrid_base::mutant::Mutant;
use embergrid_catalog::AdaptiveTimeout;
use embergrid_types::{PartitionId, Seq};

use super::{
    message::{Batch, Echo, Records, StreamId},
    queue::AckQueue,
};
use crate::partition::{Attachment, Entry, Timing};

/// A batch that holds this many bytes takes no further entry.
const BATCH_BYTES: usize = 256 << 10;
/// Flow control: the bytes beyond the commit mark from which a stream takes no further entry.
const WINDOW_BYTES: usize = 8 << 20;

pub(super) struct Sender {
    pub(super) stream: StreamId,
    timing: Timing,
    /// The attached partitions, each with the batch that has attached it.
    attached: BTreeMap<PartitionId, u64>,
    /// The batch that is being built: its number, records and stamp.
    number: u64,
    records: Records,
    stamp_us: Option<u64>,
    /// Earlier batches of this tick.
    sealed: VecDeque<Batch>,
    sent: AckQueue<Sent>,
    sent_bytes: usize,
    /// The last batch that is acknowledged.
    acknowledged: u64,
    /// Entries were committed since the last batch.
    is_mark_new: bool,
    next_stamp_us: u64,
    /// The last time at which an entry was acknowledged.
    progress_us: u64,
    /// The first stamp since the last echo.
    unechoed_us: Option<u64>,
    timeout: AdaptiveTimeout,
}

/// An entry in a batch.
#[derive(Clone, Copy)]
struct Sent {
    batch: u64,
    partition: PartitionId,
    seq: Seq,
    bytes: u32,
    /// When it was sent, and later when it was acknowledged.
    since_us: u64,
}

impl Sender {
    pub(super) fn new(stream: StreamId, timing: Timing) -> Self {
        Sender {
            stream,
            timing,
            attached: BTreeMap::new(),
            number: 1,
            records: Records::default(),
            stamp_us: None,
            sealed: VecDeque::new(),
            sent: AckQueue::default(),
            sent_bytes: 0,
            acknowledged: 0,
            is_mark_new: false,
            next_stamp_us: 0,
            progress_us: 0,
            unechoed_us: None,
            timeout: AdaptiveTimeout::default(),
        }
    }

    pub(super) fn is_in_use(&self) -> bool {
        !self.attached.is_empty()
    }

    /// Whether all batches with records are acknowledged.
    pub(super) fn is_idle(&self) -> bool {
        self.acknowledged >= self.number - 1
    }

    pub(super) fn is_attached(&self, partition: PartitionId) -> bool {
        self.attached.contains_key(&partition)
    }

    pub(super) fn attached(&self) -> Vec<PartitionId> {
        self.attached.keys().copied().collect()
    }

    /// Whether the window is less than half full.
    pub(super) fn may_attach(&self) -> bool {
        self.sent_bytes < WINDOW_BYTES / 2
    }

    pub(super) fn attach(&mut self, partition: PartitionId, attachment: Attachment, now_us: u64) {
        if !self.is_in_use() {
            (self.next_stamp_us, self.unechoed_us) = (self.timing.next_beacon_us(now_us), None);
        }
        self.attached.insert(partition, self.number);
        self.records.attach(partition, attachment);
        self.sent.push(Sent {
            batch: self.number,
            partition,
            seq: attachment.after,
            bytes: 0,
            since_us: now_us,
        });
    }

    /// Detaches a partition and forgets its entries. Returns whether it was attached.
    pub(super) fn detach(&mut self, partition: PartitionId) -> bool {
        if self.attached.remove(&partition).is_none() {
            return false;
        }
        self.records.detach(partition);
        self.sent.retain(|sent| {
            if sent.partition == partition {
                self.sent_bytes -= sent.bytes as usize;
            }
            sent.partition != partition
        });
        true
    }

    /// Appends the next entry of an attached partition, unless the window is full. Returns whether it did.
    #[inline]
    pub(super) fn push(
        &mut self,
        partition: PartitionId,
        entry: &Entry,
        with_replaced: bool,
        now_us: u64,
    ) -> bool {
        if self.sent_bytes >= WINDOW_BYTES {
            return false;
        }
        let bytes = self.records.entry(partition, entry, with_replaced);
        self.sent_bytes += bytes as usize;
        self.sent.push(Sent {
            batch: self.number,
            partition,
            seq: entry.position.seq,
            bytes,
            since_us: now_us,
        });
        if self.records.0.len() >= BATCH_BYTES {
            let records = mem::take(&mut self.records.0).into();
            let full = self.seal(records);
            self.sealed.push_back(full);
        }
        true
    }

    /// The next entry that an acknowledgement of the batches up to `upto` covers.
    #[inline]
    pub(super) fn next_acknowledged(&mut self, upto: u64, now_us: u64) -> Option<(PartitionId, Seq)> {
        self.acknowledged = self.acknowledged.max(upto);
        let sent = self.sent.acknowledge_if(|sent| sent.batch <= upto)?;
        (sent.since_us, self.progress_us) = (now_us, now_us);
        Some((sent.partition, sent.seq))
    }

    /// Moves the commit mark past the committed entries. Returns a partition that has held it back for too
    /// long.
    #[inline]
    pub(super) fn advance_mark(
        &mut self,
        now_us: u64,
        is_committed: impl Fn(PartitionId, Seq) -> bool,
    ) -> Option<PartitionId> {
        while let Some(sent) = self.sent.pop_if(|sent| is_committed(sent.partition, sent.seq)) {
            self.sent_bytes -= sent.bytes as usize;
            self.is_mark_new = true;
        }
        let oldest = self.sent.oldest_acknowledged()?;
        let is_late = oldest.since_us.saturating_add(self.timing.beacon_us) <= now_us;
        (is_late && !Mutant::HoldsMarkForEver.is_on()).then_some(oldest.partition)
    }

    /// Stamps the batch if a heartbeat is due. Returns whether it did.
    pub(super) fn stamp(&mut self, now_us: u64) -> bool {
        let is_due = self.is_in_use() && self.next_stamp_us <= now_us;
        if is_due {
            (self.stamp_us, self.next_stamp_us) = (Some(now_us), self.timing.next_beacon_us(now_us));
            self.unechoed_us.get_or_insert(now_us);
        }
        is_due
    }

    /// Takes an echo, and returns the partitions whose leases it renews.
    pub(super) fn take_echo(&mut self, echo: Echo, now_us: u64) -> Vec<PartitionId> {
        self.timeout.record(now_us - echo.stamp_us, self.timing.failure_us);
        self.unechoed_us.take_if(|first_us| *first_us <= echo.stamp_us);
        self.attached
            .iter()
            .filter(|(_, since)| **since <= echo.batch)
            .map(|(partition, _)| *partition)
            .collect()
    }

    /// When the stream is given up, unless the other end answers.
    pub(super) fn timeout_us(&self) -> u64 {
        if !self.is_in_use() || Mutant::EchoesFromNode.is_on() {
            return u64::MAX;
        }
        let waiting_us = self.sent.oldest_unacknowledged().map_or(u64::MAX, |sent| sent.since_us);
        // A stamp queues behind entries, so a stream that acknowledges those is slow, and has not stalled.
        let silent_us = waiting_us.min(self.unechoed_us.unwrap_or(u64::MAX)).max(self.progress_us);
        silent_us.saturating_add(self.timeout.timeout_us(self.timing.failure_us) / 2)
    }

    pub(super) fn next_deadline(&self) -> u64 {
        if self.is_in_use() { self.next_stamp_us.min(self.timeout_us()) } else { u64::MAX }
    }

    /// The next batch to send. A new commit mark alone waits for a message that leaves anyway.
    #[inline]
    pub(super) fn take_batch(&mut self, has_message: bool) -> Option<Batch> {
        let is_due =
            !self.records.0.is_empty() || self.stamp_us.is_some() || (has_message && self.is_mark_new);
        self.sealed.pop_front().or_else(|| is_due.then(|| self.seal(Bytes::copy_from_slice(&self.records.0))))
    }

    fn seal(&mut self, records: Bytes) -> Batch {
        let mark = self.sent.oldest().map_or(self.number, |oldest| oldest.batch) - 1;
        self.number += u64::from(!records.is_empty());
        self.is_mark_new = false;
        self.records.0.clear();
        Batch { stream: self.stream, number: self.number - 1, mark, stamp_us: self.stamp_us.take(), records }
    }
}
