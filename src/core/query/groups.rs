//! `GROUP BY`, in two phases.
//!
//! Each primary aggregates a page of its rows in a hash table, [`PartialGroups`]. The node that coordinates
//! the query adds these up in a tree, [`MergedGroups`]. A group is identified by its *key*: the values of the
//! `GROUP BY` expressions, encoded as a tuple so that they can be hashed and compared as bytes.
//!
//! A scan adds most rows [a batch at a time](PartialGroups::add_batch): it finds the groups of all rows, and
//! then updates one aggregate after the other. Only the first row of each group is added by itself.
//!
//! Both keep an estimate of their memory up to date, because the query has to reserve it.

use std::collections::{BTreeMap, btree_map::Entry};

use embergrid_base::row::{Scalar, tuple};
use embergrid_definitions::expr::{
    Aggregate, AggregateFunction, Evaluation, Expr, Grouping, LaneMask, MAX_LANES, RowInput,
};
use embergrid_types::Result;
use hashbrown::HashTable;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    accumulator::Accumulator,
    sorter::push_key,
    values::{normalized, with_normalized},
};

/// The memory of a group beyond its key and accumulators: its share of a table or tree, and the allocator's
/// rounding.
const GROUP_BYTES: usize = 112;
/// The cost of finding a row's group, in *steps*: the unit of work by which a query limits the time that it
/// runs without yielding.
const LOOKUP_STEPS: u64 = 40;

/// One group, with an accumulator for each aggregate of the query.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Group {
    key: Vec<u8>,
    accumulators: Vec<Accumulator>,
}

impl Group {
    fn new(key: Vec<u8>, grouping: &Grouping) -> Self {
        Group { key, accumulators: grouping.aggregates.iter().map(Accumulator::new).collect() }
    }

    /// An estimate of its memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let accumulators: usize =
            self.accumulators.iter().map(|accumulator| size_of::<Accumulator>() + accumulator.bytes()).sum();
        GROUP_BYTES + self.key.len() + accumulators
    }

    /// Returns a tuple with the values of the group's key, and then those of its aggregates.
    pub(super) fn finish(self, grouping: &Grouping) -> Result<Vec<u8>> {
        let mut values = self.key;
        for (accumulator, aggregate) in self.accumulators.into_iter().zip(&grouping.aggregates) {
            accumulator.finish(aggregate, &mut values)?;
        }
        Ok(values)
    }
}

/// The groups of some rows. The index is not serialized, so once they have been sent to another node they can
/// only be merged.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct PartialGroups {
    groups: Vec<Group>,
    bytes: usize,
    /// The positions in `groups` of those whose key is a single integer or timestamp, with that number. They
    /// are found without encoding the key, and without reading the group.
    #[serde(skip)]
    by_number: HashTable<(i64, usize)>,
    /// The positions of all other groups, by the hash of their key.
    #[serde(skip)]
    index: HashTable<usize>,
    /// Scratch space for the current row: first for the key of its group, then for the sort keys of its
    /// aggregates.
    #[serde(skip)]
    key: Vec<u8>,
}

impl PartialGroups {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a row to its group.
    pub(super) fn add(&mut self, grouping: &Grouping, row: &RowInput<'_>) -> Result<()> {
        self.key.clear();
        let mut number = None;
        for expr in &grouping.keys {
            with_normalized(expr, row, |value| {
                tuple::push(&mut self.key, value);
                if grouping.keys.len() == 1 {
                    number = as_number(value);
                }
            })?;
        }
        row.steps().spend(LOOKUP_STEPS);
        let position = self.find_or_insert(grouping, number);

        let accumulators = &mut self.groups[position].accumulators;
        for (accumulator, aggregate) in accumulators.iter_mut().zip(&grouping.aggregates) {
            let bytes_before = accumulator.bytes();

            // Both the evaluation of the argument and the accumulator can fail.
            with_normalized(&aggregate.argument, row, |value| {
                if aggregate.order.is_empty() {
                    accumulator.add(value, &[])
                } else {
                    add_in_order(accumulator, aggregate, value, row, &mut self.key)
                }
            })??;

            row.steps().spend(accumulator.steps());
            self.bytes = self.bytes + accumulator.bytes() - bytes_before;
        }
        Ok(())
    }

    /// Adds the matching rows of a batch whose groups exist, and returns their lanes. The batch has the
    /// values of [`batch_values`].
    ///
    /// It creates no group, because a table that grows would keep the rows of the batch locked for too long.
    pub(super) fn add_batch(&mut self, grouping: &Grouping, batch: &Evaluation<'_>) -> Result<LaneMask> {
        let mut positions = [0; MAX_LANES];
        let found = self.find_all(grouping, batch, &mut positions);

        for (index, aggregate) in grouping.aggregates.iter().enumerate() {
            let arguments = batch.values(grouping.keys.len() + index);
            let can_grow = matches!(aggregate.function, AggregateFunction::Min | AggregateFunction::Max);
            for lane in found {
                let accumulator = &mut self.groups[positions[lane]].accumulators[index];
                let value = normalized(arguments.get(lane));
                if can_grow {
                    let bytes_before = accumulator.bytes();
                    accumulator.add(value, &[])?;
                    self.bytes = self.bytes + accumulator.bytes() - bytes_before;
                } else {
                    accumulator.add(value, &[])?;
                }
            }
        }
        Ok(found)
    }

    /// Finds the groups of the matching rows of a batch. Returns the lanes of those that have one, and writes
    /// its position to `positions`.
    fn find_all(
        &mut self,
        grouping: &Grouping,
        batch: &Evaluation<'_>,
        positions: &mut [usize; MAX_LANES],
    ) -> LaneMask {
        // Without `GROUP BY` there is only one group, which has the position 0.
        if grouping.keys.is_empty() {
            return if self.groups.is_empty() { LaneMask::default() } else { batch.matching };
        }

        let first_keys = batch.values(0);
        let mut found = batch.matching;
        for lane in batch.matching {
            let position = if grouping.keys.len() == 1
                && let Some(number) = as_number(first_keys.get(lane))
            {
                self.find_number(number)
            } else {
                self.key.clear();
                for index in 0..grouping.keys.len() {
                    tuple::push(&mut self.key, normalized(batch.values(index).get(lane)));
                }
                self.find_key()
            };

            match position {
                Some(position) => positions[lane] = position,
                None => found.remove(lane),
            }
        }
        found
    }

    /// The position of the group whose key is this number.
    #[inline]
    fn find_number(&self, number: i64) -> Option<usize> {
        let (_, position) = self.by_number.find(hash_number(number), |(other, _)| *other == number)?;
        Some(*position)
    }

    /// The position of the group whose key is in `self.key`, and is not a single number.
    fn find_key(&self) -> Option<usize> {
        self.index.find(xxh3_64(&self.key), |position| self.groups[*position].key == self.key).copied()
    }

    /// The position of the group whose key is in `self.key`, which is created if it is new. `number` is that
    /// key, if it is a single number.
    fn find_or_insert(&mut self, grouping: &Grouping, number: Option<i64>) -> usize {
        let found = match number {
            Some(number) => self.find_number(number),
            None => self.find_key(),
        };
        if let Some(position) = found {
            return position;
        }

        let position = self.groups.len();
        let group = Group::new(self.key.clone(), grouping);
        self.bytes += group.bytes();
        self.groups.push(group);

        if let Some(number) = number {
            let rehash = |(other, _): &(i64, usize)| hash_number(*other);
            self.by_number.insert_unique(hash_number(number), (number, position), rehash);
        } else {
            let rehash = |other: &usize| xxh3_64(&self.groups[*other].key);
            self.index.insert_unique(xxh3_64(&self.key), position, rehash);
        }
        position
    }
}

/// The values that [`PartialGroups::add_batch`] needs of each row: the keys, and then the arguments of the
/// aggregates. Returns `None` if an aggregate may take long for a value, as those do that collect values.
pub(super) fn batch_values(grouping: &Grouping) -> Option<Vec<&Expr>> {
    use AggregateFunction::{Avg, Count, Max, Min, Sum};

    let mut values = Vec::from_iter(&grouping.keys);
    for aggregate in &grouping.aggregates {
        let is_simple = matches!(aggregate.function, Count | Sum | Avg | Min | Max);
        if !is_simple || aggregate.is_distinct || !aggregate.order.is_empty() {
            return None;
        }
        values.push(&aggregate.argument);
    }
    Some(values)
}

/// The number of an integer or a timestamp. All keys of a query have one type, so the two cannot be confused.
#[inline(always)]
fn as_number(value: Scalar<'_>) -> Option<i64> {
    match value {
        Scalar::I64(number) => Some(number),
        Scalar::Timestamp(time) => Some(time.0),
        _ => None,
    }
}

/// One folded multiplication, by 2^64 divided by the golden ratio. Every bit of the number reaches both the
/// low bits of the hash, which choose the bucket, and the high ones, which hashbrown keeps as a tag.
#[inline(always)]
fn hash_number(number: i64) -> u64 {
    let product = u128::from(number.cast_unsigned()) * 0x9e37_79b9_7f4a_7c15;
    (product >> 64) as u64 ^ product as u64
}

/// Adds a value to an aggregate that has an order, such as `string_agg(x, ', ' ORDER BY y)`. The sort key is
/// evaluated only if the value is not null. `sort_key` is scratch space.
#[inline(never)]
fn add_in_order(
    accumulator: &mut Accumulator,
    aggregate: &Aggregate,
    value: Scalar<'_>,
    row: &RowInput<'_>,
    sort_key: &mut Vec<u8>,
) -> Result<()> {
    if value == Scalar::Null {
        return Ok(());
    }

    let mut has_null = false;
    sort_key.clear();
    for (term, direction) in &aggregate.order {
        with_normalized(term, row, |part| {
            has_null |= part == Scalar::Null;
            push_key(sort_key, part.into(), *direction);
        })?;
    }

    // `arg_min(x, y)` and `arg_max(x, y)` consider only the rows that have both values.
    if has_null && aggregate.function == AggregateFunction::First {
        return Ok(());
    }
    accumulator.add(value, sort_key)
}

/// The groups of a whole query, by key. The memory of a tree grows and shrinks in small steps, where that of
/// a hash table would double.
#[derive(Debug, Default)]
pub(super) struct MergedGroups {
    groups: BTreeMap<Vec<u8>, Vec<Accumulator>>,
    bytes: usize,
}

impl MergedGroups {
    pub(super) fn new(grouping: &Grouping) -> Self {
        if !grouping.keys.is_empty() {
            return MergedGroups::default();
        }

        // Without `GROUP BY` there is exactly one group, even of no rows: `count(*)` of an empty map is 0.
        let total = Group::new(Vec::new(), grouping);
        MergedGroups { bytes: total.bytes(), groups: [(total.key, total.accumulators)].into() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub(super) fn merge(&mut self, partial: PartialGroups) -> Result<()> {
        for group in partial.groups {
            let bytes = group.bytes();
            match self.groups.entry(group.key) {
                Entry::Vacant(entry) => {
                    entry.insert(group.accumulators);
                    self.bytes += bytes;
                }
                Entry::Occupied(entry) => {
                    for (accumulator, more) in entry.into_mut().iter_mut().zip(group.accumulators) {
                        let bytes_before = accumulator.bytes();
                        accumulator.merge(more)?;
                        self.bytes = self.bytes + accumulator.bytes() - bytes_before;
                    }
                }
            }
        }
        Ok(())
    }

    /// Removes one group.
    pub(super) fn pop(&mut self) -> Option<Group> {
        let (key, accumulators) = self.groups.pop_first()?;
        let group = Group { key, accumulators };
        self.bytes -= group.bytes();
        Some(group)
    }
}
