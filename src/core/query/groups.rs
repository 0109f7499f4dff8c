//! `GROUP BY`, in two phases.
//!
//! Each primary aggregates a page of its rows in a hash table, [`PartialGroups`]. The node that coordinates
//! the query adds these up in a tree, [`MergedGroups`]. A group is identified by its *key*: the values of the
//! `GROUP BY` expressions, encoded as a tuple so that they can be hashed and compared as bytes.
//!
//! Both keep an estimate of their memory up to date, because the query has to reserve it.

use std::collections::{BTreeMap, btree_map::Entry};

use embergrid_base::row::{Scalar, tuple};
use embergrid_definitions::expr::{Aggregate, AggregateFunction, Grouping, RowInput};
use embergrid_types::Result;
use hashbrown::HashTable;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{accumulator::Accumulator, sorter::push_key, values::with_normalized};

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
    /// The positions in `groups`, by the hash of the group's key.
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
        for expr in &grouping.keys {
            with_normalized(expr, row, |value| tuple::push(&mut self.key, value))?;
        }
        row.steps().spend(LOOKUP_STEPS);
        let position = self.find_or_insert(grouping);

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

    /// The position of the group whose key is in `self.key`, which is created if it is new.
    fn find_or_insert(&mut self, grouping: &Grouping) -> usize {
        let hash = xxh3_64(&self.key);
        if let Some(position) = self.index.find(hash, |position| self.groups[*position].key == self.key) {
            return *position;
        }

        let position = self.groups.len();
        let group = Group::new(self.key.clone(), grouping);
        self.bytes += group.bytes();
        self.groups.push(group);
        self.index.insert_unique(hash, position, |other| xxh3_64(&self.groups[*other].key));
        position
    }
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
