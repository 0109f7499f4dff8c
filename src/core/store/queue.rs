//! The records of an [outbox](embergrid_types::MapId::outbox), which mostly come and go in the order of
//! their keys and versions.

use std::{collections::VecDeque, mem};

use embergrid_types::RowVersion;

use super::Record;

/// The most records of a segment. It bounds the records that a change in the middle of a backlog moves.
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
        let (segment, at) = self.search(key)?;
        Some(self.segments[segment][at.ok()?].clone())
    }

    /// Adds a record: at the end, unless a fill brings it. Returns the one that it replaces.
    pub(super) fn insert(&mut self, record: Record) -> Option<Record> {
        match self.search(record.key()) {
            Some((segment, Ok(at))) => return Some(mem::replace(&mut self.segments[segment][at], record)),
            Some((segment, Err(at))) => {
                self.segments[segment].insert(at, record);
                if self.segments[segment].len() > SEGMENT_RECORDS {
                    let half = self.segments[segment].split_off(SEGMENT_RECORDS / 2);
                    self.segments[segment].shrink_to_fit();
                    self.segments.insert(segment + 1, half);
                }
            }
            None => match self.segments.back_mut().filter(|last| last.len() < SEGMENT_RECORDS) {
                Some(last) => last.push(record),
                None => self.segments.push_back(vec![record]),
            },
        }
        None
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Record> {
        let (segment, at) = self.search(key)?;
        let records = &mut self.segments[segment];
        let record = records.remove(at.ok()?);
        if records.is_empty() {
            self.segments.remove(segment);
        } else if records.len() < records.capacity() / 4 {
            records.shrink_to_fit();
        }
        Some(record)
    }

    /// Removes the records up to a version, and passes each to `visit`.
    ///
    /// Versions ascend with the keys, also across generations: one that inherits records begins above their
    /// seqs (protocol rule 41).
    pub(super) fn trim(&mut self, upto: RowVersion, mut visit: impl FnMut(Record)) {
        while let Some(first) = self.segments.front_mut() {
            let count = first.partition_point(|record| record.row_version() <= upto);
            first.drain(..count).for_each(&mut visit);
            if !first.is_empty() {
                break;
            }
            self.segments.pop_front();
        }
    }

    /// The segment of a key, and the result of a binary search in it; none if the key is greater than all.
    fn search(&self, key: &[u8]) -> Option<(usize, Result<usize, usize>)> {
        let is_before = |segment: &Vec<Record>| segment.last().is_some_and(|last| last.key() < key);
        if is_before(self.segments.back()?) {
            return None;
        }
        let segment = self.segments.partition_point(is_before);
        Some((segment, self.segments[segment].binary_search_by(|record| record.key().cmp(key))))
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
