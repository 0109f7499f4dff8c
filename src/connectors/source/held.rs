//! Holds back a delete until the next record of its split shows whether the two are one update.
//!
//! The position of the split stays before a held delete, so a restart reads both halves again.

use std::collections::BTreeMap;

use super::{Decoded, Item};
use embergrid_base::types::{Offset, SplitId};

/// The longest wait for the next record, in microseconds. Nothing in a split marks the end of a transaction.
const HOLD_US: u64 = 1_000_000;
/// The further wait for a record that is known to exist. It may be in an open transaction of another producer.
const FETCH_US: u64 = 30_000_000;

/// A half of an update that the origin reports as two changes of one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Half {
    /// A delete whose transaction may insert the key again.
    Delete,
    /// An insert whose transaction has deleted the key.
    Insert,
}

/// At most one delete for each split.
#[derive(Default)]
pub(super) struct HeldDeletes {
    by_split: BTreeMap<SplitId, HeldDelete>,
    /// The offsets that splits are known to reach.
    pub(super) ends: BTreeMap<SplitId, Offset>,
    /// Whether a writer has records that wait for capacity or for the rate. No hold ends meanwhile.
    pub(super) has_waiting_records: bool,
}

pub(super) struct HeldDelete {
    pub(super) item: Item,
    /// The offset up to which the split has no further records.
    pub(super) upto: Offset,
    pub(super) due_us: u64,
}

impl HeldDelete {
    fn deadline_us(&self, end: Option<&Offset>) -> u64 {
        self.due_us + if end.is_some_and(|end| self.upto < *end) { FETCH_US } else { 0 }
    }
}

impl HeldDeletes {
    pub(super) fn is_empty(&self) -> bool {
        self.by_split.is_empty()
    }

    /// Call [`release_before`](Self::release_before) first.
    pub(super) fn hold(&mut self, split: SplitId, item: Item, now_us: u64) {
        self.by_split.insert(split, HeldDelete { upto: item.offset, item, due_us: now_us + HOLD_US });
    }

    /// Ends the hold of a split at its next record. Returns the delete, unless that record cancels it.
    pub(super) fn release_before(&mut self, split: SplitId, next: &Item) -> Option<HeldDelete> {
        let held = self.take(split)?;
        let cancels =
            |(delete, next): (&Decoded, &Decoded)| next.half == Some(Half::Insert) && next.key == delete.key;
        (!held.item.write().zip(next.write()).is_some_and(cancels)).then_some(held)
    }

    /// Ends the hold of the key of `next` in another split, so that the delete is not overtaken.
    pub(super) fn release_key_of(&mut self, next: &Item) -> Option<(SplitId, HeldDelete)> {
        let has_key =
            |held: &HeldDelete| held.item.write().zip(next.write()).is_some_and(|(a, b)| a.key == b.key);
        let split = *self.by_split.iter().find(|(_, held)| has_key(held))?.0;
        self.by_split.remove_entry(&split)
    }

    /// Ends the holds that have lasted long enough.
    pub(super) fn release_due(&mut self, now_us: u64) -> Vec<(SplitId, HeldDelete)> {
        let is_due = |split: &SplitId, held: &mut HeldDelete| {
            !self.has_waiting_records && held.deadline_us(self.ends.get(split)) <= now_us
        };
        self.by_split.extract_if(.., is_due).collect()
    }

    pub(super) fn deadline_us(&self) -> Option<u64> {
        let deadlines = self.by_split.iter().map(|(split, held)| held.deadline_us(self.ends.get(split)));
        deadlines.min().filter(|_| !self.has_waiting_records)
    }

    pub(super) fn offset(&self, split: SplitId) -> Option<Offset> {
        self.by_split.get(&split).map(|held| held.item.offset)
    }

    pub(super) fn get_mut(&mut self, split: SplitId) -> Option<&mut HeldDelete> {
        self.by_split.get_mut(&split)
    }

    pub(super) fn take(&mut self, split: SplitId) -> Option<HeldDelete> {
        self.by_split.remove(&split)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        decode::{Decoder, Metadata},
        definition::SourceDefinition,
        source::Context,
    };

    const SPLIT: SplitId = SplitId(1);

    /// The held delete of row 1 in transaction 1, and a later insert.
    fn delete_and_insert(id: i64, transaction: i64) -> (HeldDeletes, Item) {
        let map = "key = { name = 'id', type = 'i64' }\ncolumns = [{ name = 'n', type = 'i64' }]";
        let mut decoder = Decoder::new(&SourceDefinition::from_toml(map, "envelope = 'debezium'")).unwrap();
        let events = [
            json!({"op": "d", "before": {"id": 1}, "source": {"txId": 1}}),
            json!({"op": "c", "after": {"id": id, "n": 0}, "source": {"txId": transaction}}),
        ];
        let [delete, insert] = events.map(|event| Item {
            offset: Offset::ZERO,
            decoded: decoder.writes(&Metadata::of("t"), event.to_string().as_bytes()).single(),
            payload: Default::default(),
            context: Context::None,
        });
        assert_eq!(delete.write().unwrap().half, Some(Half::Delete));
        let mut held = HeldDeletes::default();
        held.hold(SPLIT, delete, 0);
        (held, insert)
    }

    #[test]
    fn only_an_insert_of_the_same_key_and_transaction_cancels_a_delete() {
        for (id, transaction, is_sent) in [(1, 1, false), (2, 1, true), (1, 2, true)] {
            let (mut held, insert) = delete_and_insert(id, transaction);
            assert_eq!((held.release_before(SPLIT, &insert).is_some(), held.offset(SPLIT)), (is_sent, None));
        }
    }

    #[test]
    fn a_record_of_its_key_in_another_split_releases_a_delete() {
        for (id, released) in [(1, Some(SPLIT)), (2, None)] {
            let (mut held, insert) = delete_and_insert(id, 2);
            assert!(held.release_before(SplitId(2), &insert).is_none());
            assert_eq!(held.release_key_of(&insert).map(|(split, _)| split), released);
        }
    }

    #[test]
    fn a_hold_ends_in_time_unless_records_are_waiting() {
        let (mut held, _) = delete_and_insert(1, 1);
        for (now_us, has_waiting_records, released) in
            [(HOLD_US - 1, false, 0), (HOLD_US, true, 0), (HOLD_US, false, 1)]
        {
            held.has_waiting_records = has_waiting_records;
            assert_eq!(held.release_due(now_us).len(), released);
        }
    }

    #[test]
    fn a_hold_lasts_longer_while_its_split_has_unread_records() {
        for (end, deadline_us) in [(0, HOLD_US), (1, HOLD_US + FETCH_US)] {
            let (mut held, _) = delete_and_insert(1, 1);
            held.ends.insert(SPLIT, Offset::new(end));
            assert_eq!(held.deadline_us(), Some(deadline_us));
            assert_eq!([deadline_us - 1, deadline_us].map(|now_us| held.release_due(now_us).len()), [0, 1]);
        }
    }
}
