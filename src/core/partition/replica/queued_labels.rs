//! The labels that wait for their rows to come back from the archive (protocol rule 120).
//!
//! A *label* is a value that becomes known after its event, such as a chargeback. In a map with an archive,
//! the event may have left memory by then, and no write may wait for the archive. So the label is *queued*:
//! it is stored under the event's key in the hidden table [`MapId::queued_labels`], until a *recall* job has
//! brought the row back and has applied it. Each record of that table is a [`LabelQueue`].
//!
//! A label either *waits* or has *failed*. One that waits keeps its row in memory, and later labels of the
//! key queue behind it. One that has failed blocks nothing, and stays until a user retries or discards it.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::ops::AddAssign;

use embergrid_base::row::Patch;
use embergrid_definitions::enrich::Dating;
use embergrid_types::{Error, Key, MapId, Result, Timestamp, codec};
use serde::{Deserialize, Serialize};

use crate::store::{NotServing, Reader, Record, SourceTag, TableReader};

/// All that is queued under one key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LabelQueue {
    /// The labels, oldest first.
    pub labels: Vec<QueuedLabel>,
    /// The time at which a user has last asked for the row itself. A recall brings the row back, and it then
    /// stays in memory for a while. The request ends when the row leaves, or is not found.
    pub requested_at: Option<Timestamp>,
}

/// A change of an event whose row was not in memory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QueuedLabel {
    /// The columns that it sets. A correction may also set others than labels.
    pub patch: Patch,
    /// The partition time at which it was queued.
    pub queued_at: Timestamp,
    /// The reason why a recall could not apply it.
    pub failure: Option<LabelFailure>,
    /// `None` if it has come from a client.
    pub(crate) source: Option<FromSource>,
}

/// The properties of a source's record that still matter when its label is applied.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FromSource {
    pub(crate) dating: Dating,
    /// The position of the change in the upstream log, by which a change that is delivered twice is skipped.
    pub(crate) position: Option<SourceTag>,
    /// Whether it is normal that the event exists nowhere, as for a row that the source's `where` has always
    /// dropped. The label is then removed, instead of failing.
    pub(crate) is_optional: bool,
}

/// The reason why a queued label was not applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LabelFailure {
    /// Its event was neither in memory nor in the archive.
    Missing,
    /// The write path has rejected it, with this error.
    Rejected(String),
}

impl LabelFailure {
    /// The reason as users see it.
    pub fn reason(&self) -> &str {
        match self {
            LabelFailure::Missing => "the event is neither in memory nor in the archive",
            LabelFailure::Rejected(error) => error,
        }
    }
}

impl QueuedLabel {
    /// Whether the next recall has to deal with it. A label that has come before its event waits again as
    /// soon as the map has that row.
    pub fn waits(&self, has_row: bool) -> bool {
        match self.failure {
            None => true,
            Some(LabelFailure::Missing) => has_row,
            Some(LabelFailure::Rejected(_)) => false,
        }
    }
}

impl LabelQueue {
    /// Decodes a record of the hidden table.
    pub fn unpack(record: &Record) -> Result<Self> {
        codec::decode(record.value()).map_err(|_| Error::internal("a queued label is malformed"))
    }

    pub(crate) fn pack(&self) -> Vec<u8> {
        codec::encode(self).expect("bincode supports the types of a label")
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.requested_at.is_none()
    }

    /// The index of the label to apply next to a row that is in memory.
    pub(crate) fn next_to_apply(&self) -> Option<usize> {
        self.labels.iter().position(|label| label.waits(true))
    }

    /// Whether the next recall has work for this key.
    pub(crate) fn waits(&self, has_row: bool) -> bool {
        (self.requested_at.is_some() && !has_row) || self.labels.iter().any(|label| label.waits(has_row))
    }
}

/// A committed record of the hidden table.
#[derive(Clone, Debug)]
pub struct StoredQueue {
    record: Record,
    /// Whether the row of its key was in memory just after the record was read.
    pub has_row: bool,
}

impl StoredQueue {
    /// Reads all queues of a map in one partition. `now_mono_us` reads the monotonic clock, for the check of
    /// the lease.
    pub fn read_all(
        reader: &Reader,
        map: MapId,
        now_mono_us: impl Fn() -> u64,
    ) -> std::result::Result<Vec<StoredQueue>, NotServing> {
        let records = match reader.read_table(map.queued_labels(), TableReader::rows, &now_mono_us) {
            Ok(records) => records,
            // The table is created with its first record.
            Err(NotServing::NoMap) => Vec::new(),
            Err(reason) => return Err(reason),
        };

        let find_rows = |rows: &TableReader| {
            let stored = |record: Record| StoredQueue { has_row: rows.find(record.key()).is_some(), record };
            records.into_iter().map(stored).collect()
        };
        reader.read_table(map, find_rows, &now_mono_us)
    }

    /// The key of its event.
    pub fn key(&self) -> Result<Key> {
        Ok(Key::from_packed(self.record.key())?)
    }

    /// Its content.
    pub fn unpack(&self) -> Result<LabelQueue> {
        LabelQueue::unpack(&self.record)
    }
}

/// The numbers of what is queued in a map, or in one of its partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueCounts {
    /// The labels that wait.
    pub waiting: u64,
    /// The labels that have failed.
    pub failed: u64,
    /// The rows that users have asked for, and that are not in memory yet.
    pub requested: u64,
    /// The time at which the last of all these was queued.
    pub last_queued_at: Option<Timestamp>,
}

impl QueueCounts {
    /// Counts all that is queued or, given `upto`, what was queued by that time.
    pub fn of(queues: &[StoredQueue], upto: Option<Timestamp>) -> Result<Self> {
        let is_counted = |time: Timestamp| upto.is_none_or(|upto| time <= upto);

        let mut counts = QueueCounts::default();
        for stored in queues {
            let queue = stored.unpack()?;
            if queue.requested_at.is_some_and(is_counted) && !stored.has_row {
                counts.requested += 1;
                counts.last_queued_at = counts.last_queued_at.max(queue.requested_at);
            }
            for label in queue.labels.iter().filter(|label| is_counted(label.queued_at)) {
                if label.waits(stored.has_row) {
                    counts.waiting += 1;
                } else {
                    counts.failed += 1;
                }
                counts.last_queued_at = counts.last_queued_at.max(Some(label.queued_at));
            }
        }
        Ok(counts)
    }

    /// Whether a recall has work.
    pub fn needs_recall(&self) -> bool {
        self.waiting > 0 || self.requested > 0
    }
}

impl AddAssign for QueueCounts {
    fn add_assign(&mut self, other: QueueCounts) {
        self.waiting += other.waiting;
        self.failed += other.failed;
        self.requested += other.requested;
        self.last_queued_at = self.last_queued_at.max(other.last_queued_at);
    }
}
