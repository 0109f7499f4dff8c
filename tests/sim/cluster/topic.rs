//! The upstream of the source: a topic whose splits grow, and never lose a record.

use std::sync::Arc;

use embergrid_base::row::Schema;
use embergrid_base::topology::partition_of;
use embergrid_base::types::{Key, Offset, PartitionId};
use embergrid_core::catalog::Split;
use embergrid_core::partition::RecordOp;

use super::clock;
use super::world::PARTITIONS;
use crate::dice::Dice;
use crate::readings::{MAX_SPLITS, Reading};

/// Updates and removals are about so many of the latest rows of their split.
const RECENT_ROWS: usize = 8;

/// A record of a split.
pub(crate) struct Record {
    pub(crate) offset: Offset,
    pub(crate) content: Content,
    produced_us: u64,
}

impl Record {
    /// The time by which a put is merged. It is not in the row: the oracle of features needs rows of equal times.
    pub(crate) fn event_us(&self) -> Option<u64> {
        matches!(self.content, Content::Valid(Write { op: RecordOp::Put(_), .. })).then_some(self.produced_us)
    }
}

/// The fate of a record is fixed when it is produced, so every reader must come to the same.
pub(crate) enum Content {
    Valid(Write),
    /// Its partition refuses it.
    Refused(Write),
    /// It cannot be decoded.
    Garbled,
    /// It only takes an offset, like the end of a transaction.
    Marker,
}

/// A decoded record.
pub(crate) struct Write {
    pub(crate) partition: PartitionId,
    pub(crate) key: Key,
    pub(crate) op: RecordOp,
}

/// The records of one split.
#[derive(Default)]
pub(crate) struct Log {
    records: Vec<Record>,
    /// By partition: the offset of the last valid record.
    pub(crate) last_valid: [u64; PARTITIONS as usize],
    /// The latest rows that it has written and not removed.
    recent: Vec<Reading>,
}

/// All splits. The name and the identity of each is its index.
pub(crate) struct Topic {
    pub(crate) logs: Vec<Log>,
}

impl Default for Topic {
    fn default() -> Self {
        Topic { logs: vec![Log::default(), Log::default()] }
    }
}

impl Topic {
    /// Adds a split, unless there are enough.
    pub(crate) fn grow(&mut self) -> Option<usize> {
        (self.logs.len() < MAX_SPLITS).then(|| {
            self.logs.push(Log::default());
            self.logs.len()
        })
    }

    /// The splits, as the catalog is to list them.
    pub(crate) fn splits(&self) -> Vec<Split> {
        let split = |at: usize| Split { name: at.to_string(), identity: at.to_string(), start: Offset::ZERO };
        (0..self.logs.len()).map(split).collect()
    }

    pub(crate) fn log(&self, split: &Split) -> &Log {
        &self.logs[split.identity.parse::<usize>().unwrap()]
    }

    /// Appends a burst of records to one split.
    pub(crate) fn produce(&mut self, dice: &mut Dice, schema: &Arc<Schema>, now_us: u64) {
        let split = dice.below(self.logs.len() as u64) as usize;
        for _ in 0..dice.between(1, 9) {
            let reading = Reading::any(dice, split, now_us, clock::elapsed(0));
            self.logs[split].append(dice, schema, reading, now_us);
        }
    }
}

impl Log {
    /// The offset of the last record.
    pub(crate) fn end(&self) -> Offset {
        self.records.last().map_or(Offset::ZERO, |record| record.offset)
    }

    pub(crate) fn after(&self, offset: Offset) -> &[Record] {
        &self.records[self.records.partition_point(|record| record.offset <= offset)..]
    }

    /// The record at an offset.
    pub(crate) fn at(&self, offset: Offset) -> Option<&Record> {
        self.records.binary_search_by_key(&offset, |record| record.offset).ok().map(|at| &self.records[at])
    }

    fn append(&mut self, dice: &mut Dice, schema: &Arc<Schema>, new: Reading, produced_us: u64) {
        let offset = Offset::new(self.end().major + dice.one_of(&[1, 1, 1, 3]));
        let put = |reading: &Reading| RecordOp::Put(reading.pack(schema).into());
        let update = |reading: &Reading| reading.update(schema);
        let refused = |op: &dyn Fn(&Reading) -> RecordOp| {
            let (key, op) = (new.spoiled().key(), op(&new.spoiled()));
            Content::Refused(Write { partition: partition_of(&key, PARTITIONS), key, op })
        };
        let old = (!self.recent.is_empty()).then(|| dice.one_of(&self.recent));
        let content = match (dice.below(200), old) {
            (0..2, _) => Content::Garbled,
            (2..4, _) => refused(&put),
            (4..5, _) => refused(&update),
            (5..10, _) => Content::Marker,
            (10..26, Some(old)) => self.valid(offset, old, update),
            (26..34, Some(old)) => {
                self.recent.retain(|other| other.key() != old.key());
                self.valid(offset, old, |_| RecordOp::Remove)
            }
            _ => {
                self.recent.insert(0, new);
                self.recent.truncate(RECENT_ROWS);
                self.valid(offset, new, put)
            }
        };
        self.records.push(Record { offset, content, produced_us });
    }

    /// Links a record to the one before it in its partition.
    fn valid(&mut self, offset: Offset, reading: Reading, op: impl Fn(&Reading) -> RecordOp) -> Content {
        let (key, serial) = (reading.key(), offset.major);
        let partition = partition_of(&key, PARTITIONS);
        let previous = std::mem::replace(&mut self.last_valid[usize::from(partition.0)], serial);
        Content::Valid(Write { partition, key, op: op(&Reading { serial, previous, ..reading }) })
    }
}
