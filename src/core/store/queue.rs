//! The container for the records of an [outbox](embergrid_types::MapId::outbox): the events that a partition
//! has committed and has yet to deliver to other partitions.
//!
//! An outbox is almost a FIFO queue. Its keys and versions ascend, new records go to the end, and delivered
//! ones are trimmed from the front. So its table keeps them in order here, instead of in a hash table.
//!
//! The middle changes too, for example when one target is down and the delivered events behind its own are
//! removed one by one. The queue is therefore a deque of short sorted segments, and not one long array.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::VecDeque, mem};

use embergrid_types::RowVersion;

use super::Record;

/// The most records in a segment. It bounds the number of records that a change in the middle of the queue
/// moves.
const SEGMENT_RECORDS: usize = 256;

/// Records in ascending order of their keys.
#[derive(Default)]
pub(super) struct RecordQueue {
    /// No segment is empty.
    segments: VecDeque<Vec<Record>>,
}

impl RecordQueue {
    pub(super) fn len(&self) -> usize {
        self.segments.iter().map(Vec::len).sum()
    }

    pub(super) fn to_vec(&self) -> Vec<Record> {
        self.segments.iter().flatten().cloned().collect()
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<Record> {
        let (segment, found) = self.search(key)?;
        Some(self.segments[segment][found.ok()?].clone())
    }

    /// Adds a record, and returns the one with the same key that it replaces.
    ///
    /// The record belongs at the end, except while a new replica is filled: the copied records may then
    /// arrive after newer ones.
    pub(super) fn insert(&mut self, record: Record) -> Option<Record> {
        let Some((segment, found)) = self.search(record.key()) else {
            self.push_back(record);
            return None;
        };

        let records = &mut self.segments[segment];
        match found {
            Ok(index) => Some(mem::replace(&mut records[index], record)),
            Err(index) => {
                records.insert(index, record);
                if records.len() > SEGMENT_RECORDS {
                    let upper_half = records.split_off(SEGMENT_RECORDS / 2);
                    records.shrink_to_fit();
                    self.segments.insert(segment + 1, upper_half);
                }
                None
            }
        }
    }

    /// Appends a record whose key is greater than all others.
    fn push_back(&mut self, record: Record) {
        match self.segments.back_mut() {
            Some(last) if last.len() < SEGMENT_RECORDS => last.push(record),
            _ => self.segments.push_back(vec![record]),
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Record> {
        let (segment, found) = self.search(key)?;
        let records = &mut self.segments[segment];
        let record = records.remove(found.ok()?);

        if records.is_empty() {
            self.segments.remove(segment);
        } else if records.len() < records.capacity() / 4 {
            records.shrink_to_fit();
        }
        Some(record)
    }

    /// Removes the records whose version is at most `upto`, and passes each to `visit`.
    ///
    /// They are at the front, because versions ascend with the keys. That also holds after a partition was
    /// recovered: a new generation that inherits records numbers its entries above their versions (protocol
    /// rule 41).
    pub(super) fn trim(&mut self, upto: RowVersion, mut visit: impl FnMut(Record)) {
        while let Some(first) = self.segments.front_mut() {
            let count = first.partition_point(|record| record.row_version() <= upto);
            for record in first.drain(..count) {
                visit(record);
            }

            if !first.is_empty() {
                break;
            }
            self.segments.pop_front();
        }
    }

    /// Returns the index of the segment in which `key` belongs, and the result of a binary search there.
    /// Returns `None` if the key is greater than all in the queue.
    fn search(&self, key: &[u8]) -> Option<(usize, Result<usize, usize>)> {
        let ends_before_key = |segment: &Vec<Record>| segment.last().is_some_and(|last| last.key() < key);
        if ends_before_key(self.segments.back()?) {
            return None;
        }

        let segment = self.segments.partition_point(ends_before_key);
        let found = self.segments[segment].binary_search_by(|record| record.key().cmp(key));
        Some((segment, found))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::store::Parts;

    fn record(number: u64) -> Record {
        Record::new(&Parts { row_version: RowVersion(number), ..Parts::of(&number.to_be_bytes(), &[]) })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn it_agrees_with_a_b_tree_and_keeps_its_segments_short(runs in vec((0..5_u8, 0..1_500_u64, 0..600_u64), 0..12)) {
            let mut queue = RecordQueue::default();
            let mut tree = BTreeMap::new();
            for (change, first, count) in runs {
                let run = (first..first + count).map(|number| (number, record(number)));
                match change {
                    0 => queue.trim(RowVersion(first), |record| assert_eq!(tree.pop_first().unwrap().1, record)),
                    1 => run.for_each(|(number, old)| assert_eq!(queue.remove(old.key()), tree.remove(&number))),
                    _ => run.for_each(|(number, new)| assert_eq!(queue.insert(new.clone()), tree.insert(number, new))),
                }

                assert!(change > 0 || tree.keys().all(|number| *number > first));
                assert!(queue.to_vec().iter().eq(tree.values()) && queue.len() == tree.len());
                assert_eq!(queue.find(&count.to_be_bytes()).as_ref(), tree.get(&count));
                assert!(queue.segments.iter().all(|segment| (1..=SEGMENT_RECORDS).contains(&segment.len())));
            }
        }
    }
}
