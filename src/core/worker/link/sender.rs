//! The primaries' end of a link's stream, which carries the entries of many partitions to the backups on one
//! other worker (protocol rules 86 to 89).
//!
//! The [`Sender`] packs the entries of the *attached* partitions into numbered batches, usually one for each
//! tick. It remembers the partition and seq of each entry until that is acknowledged and then committed.
//! Every batch carries the *commit mark*: the last batch up to which all entries are committed, so that the
//! backups may apply them.
//!
//! At the interval of heartbeats, a batch also gets a *stamp*, the time of sending. The other end answers
//! with an *echo* of it, which renews the leases of all attached partitions.
//!
//! Nothing is retransmitted. If the stream stalls or has a gap, the worker replaces the whole sender.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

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
/// Flow control: a stream takes no further entry while it has this many bytes beyond the commit mark.
const WINDOW_BYTES: usize = 8 << 20;

/// The state of one stream to another worker.
pub(super) struct Sender {
    pub(super) stream: StreamId,
    timing: Timing,
    /// The attached partitions, each with the batch that has attached it.
    attached: BTreeMap<PartitionId, u64>,
    /// The number of the batch that is being built.
    number: u64,
    /// Its records.
    records: Records,
    /// Its stamp, if it is a heartbeat.
    stamp_us: Option<u64>,
    /// The batches of this tick that are full, and not handed out yet.
    sealed: VecDeque<Batch>,
    /// The entries beyond the commit mark.
    sent: AckQueue<Sent>,
    /// Their packed size.
    sent_bytes: usize,
    /// The last batch that is acknowledged.
    acknowledged: u64,
    /// Whether entries were committed since the last batch.
    is_mark_new: bool,
    /// The time of the next heartbeat.
    next_stamp_us: u64,
    /// The last time at which an entry was acknowledged.
    progress_us: u64,
    /// The oldest stamp that no echo has answered yet.
    unechoed_us: Option<u64>,
    /// The failure timeout, adapted to the round trips of recent stamps.
    timeout: AdaptiveTimeout,
}

/// An entry that was sent in a batch.
#[derive(Clone, Copy)]
struct Sent {
    batch: u64,
    partition: PartitionId,
    seq: Seq,
    bytes: u32,
    /// The time at which it was sent, or once it is acknowledged, the time of that.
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

    /// Attaches a partition, so that its further entries go into this stream.
    pub(super) fn attach(&mut self, partition: PartitionId, attachment: Attachment, now_us: u64) {
        // A stream without partitions sends no heartbeats, so they begin afresh.
        if !self.is_in_use() {
            self.next_stamp_us = self.timing.next_beacon_us(now_us);
            self.unechoed_us = None;
        }

        self.attached.insert(partition, self.number);
        self.records.attach(partition, attachment);

        // The last entry that was sent outside of the link is queued like one of this batch, so the
        // acknowledgement and the commit mark cover the entries up to there too.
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
    /// `with_replaced` says whether the backups need the rows that the entry replaces.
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

    /// Acknowledges the next entry of the batches up to `upto`, and returns it. Call it until it returns
    /// `None`.
    #[inline]
    pub(super) fn next_acknowledged(&mut self, upto: u64, now_us: u64) -> Option<(PartitionId, Seq)> {
        self.acknowledged = self.acknowledged.max(upto);

        let sent = self.sent.acknowledge_if(|sent| sent.batch <= upto)?;
        sent.since_us = now_us;
        self.progress_us = now_us;
        Some((sent.partition, sent.seq))
    }

    /// Moves the commit mark past the committed entries. If a partition has held it back for too long,
    /// returns that partition, which the caller has to detach.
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

        // An entry that is acknowledged here and still uncommitted waits for another replica. Meanwhile the
        // backups of all other partitions cannot apply their later entries.
        let oldest = self.sent.oldest_acknowledged()?;
        // The limit is the interval of heartbeats.
        let is_late = oldest.since_us.saturating_add(self.timing.beacon_us) <= now_us;
        (is_late && !Mutant::HoldsMarkForEver.is_on()).then_some(oldest.partition)
    }

    /// Stamps the batch if a heartbeat is due. Returns whether it did.
    pub(super) fn stamp(&mut self, now_us: u64) -> bool {
        if !self.is_in_use() || now_us < self.next_stamp_us {
            return false;
        }

        self.stamp_us = Some(now_us);
        self.next_stamp_us = self.timing.next_beacon_us(now_us);
        self.unechoed_us.get_or_insert(now_us);
        true
    }

    /// Takes an echo, and returns the partitions whose leases it renews.
    pub(super) fn take_echo(&mut self, echo: Echo, now_us: u64) -> Vec<PartitionId> {
        self.timeout.record(now_us - echo.stamp_us, self.timing.failure_us);
        if self.unechoed_us.is_some_and(|first_us| first_us <= echo.stamp_us) {
            self.unechoed_us = None;
        }

        // The backup of a partition that was attached after the stamp's batch has granted nothing.
        let renewed = self.attached.iter().filter(|(_, attached_in)| **attached_in <= echo.batch);
        renewed.map(|(partition, _)| *partition).collect()
    }

    /// The time at which the stream is given up, unless the other end answers; `u64::MAX` if it owes no
    /// answer.
    pub(super) fn timeout_us(&self) -> u64 {
        if !self.is_in_use() || Mutant::EchoesFromNode.is_on() {
            return u64::MAX;
        }

        let unacknowledged_us = self.sent.oldest_unacknowledged().map_or(u64::MAX, |sent| sent.since_us);
        let owed_since_us = unacknowledged_us.min(self.unechoed_us.unwrap_or(u64::MAX));

        // A stamp queues behind entries, so a stream that acknowledges those is slow, and has not stalled.
        let silent_since_us = owed_since_us.max(self.progress_us);

        // The partitions get the other half of the failure timeout to reach their backups without the link,
        // before these would be removed.
        silent_since_us.saturating_add(self.timeout.timeout_us(self.timing.failure_us) / 2)
    }

    /// The time of the next heartbeat or of the timeout, whichever comes first; `u64::MAX` without
    /// partitions.
    pub(super) fn next_deadline(&self) -> u64 {
        if self.is_in_use() { self.next_stamp_us.min(self.timeout_us()) } else { u64::MAX }
    }

    /// The next batch to send, if any is due. `has_message` says that a message leaves for the other end
    /// anyway.
    #[inline]
    pub(super) fn take_batch(&mut self, has_message: bool) -> Option<Batch> {
        if let Some(full) = self.sealed.pop_front() {
            return Some(full);
        }

        // A new commit mark alone is not worth a message. It waits for the next one, at the latest a
        // heartbeat.
        let is_due =
            !self.records.0.is_empty() || self.stamp_us.is_some() || (has_message && self.is_mark_new);
        if !is_due {
            return None;
        }

        // The records are copied, so that their buffer is reused.
        let records = Bytes::copy_from_slice(&self.records.0);
        Some(self.seal(records))
    }

    /// Finishes the batch that is being built, and begins the next.
    fn seal(&mut self, records: Bytes) -> Batch {
        let first_uncommitted = self.sent.oldest().map_or(self.number, |oldest| oldest.batch);
        let mark = first_uncommitted - 1;

        // A batch without records repeats the last number, so it leaves no gap if it is lost or overtaken.
        if !records.is_empty() {
            self.number += 1;
        }

        self.is_mark_new = false;
        self.records.0.clear();
        Batch { stream: self.stream, number: self.number - 1, mark, stamp_us: self.stamp_us.take(), records }
    }
}
