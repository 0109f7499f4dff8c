//! Groups by the tuples of their keys: hash aggregation on the primaries, and a tree for the merge.

use std::collections::{BTreeMap, btree_map::Entry};

use embergrid_base::row::{Scalar, tuple};
use embergrid_definitions::expr::{Aggregate, AggregateFunction, Grouping, Source};
use embergrid_types::Result;
use hashbrown::HashTable;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{accumulator::Accumulator, sorter::push_key, values::with_normalized};

/// The memory of a group beside its key and accumulators: its share of a table or tree, and the allocator's
/// rounding.
const GROUP_BYTES: usize = 112;
/// The steps to find a row's group.
const LOOKUP_STEPS: u64 = 40;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Group {
    key: Vec<u8>,
    accumulators: Vec<Accumulator>,
}

impl Group {
    fn new(key: Vec<u8>, grouping: &Grouping) -> Self {
        Group { key, accumulators: grouping.aggregates.iter().map(Accumulator::new).collect() }
    }

    pub(super) fn bytes(&self) -> usize {
        let accumulators = self.accumulators.iter().map(|one| size_of::<Accumulator>() + one.bytes());
        GROUP_BYTES + self.key.len() + accumulators.sum::<usize>()
    }

    /// The tuple of its keys, then of its aggregates.
    pub(super) fn finish(self, grouping: &Grouping) -> Result<Vec<u8>> {
        let mut values = self.key;
        for (accumulator, aggregate) in self.accumulators.into_iter().zip(&grouping.aggregates) {
            accumulator.finish(aggregate, &mut values)?;
        }
        Ok(values)
    }
}

/// The groups of some rows. Once it has been sent to another node it can only be merged.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct PartialGroups {
    groups: Vec<Group>,
    bytes: usize,
    /// Positions in `groups`.
    #[serde(skip)]
    index: HashTable<usize>,
    /// Scratch space for the keys of the current row.
    #[serde(skip)]
    key: Vec<u8>,
}

impl PartialGroups {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add(&mut self, grouping: &Grouping, row: &Source<'_>) -> Result<()> {
        self.key.clear();
        for key in &grouping.keys {
            with_normalized(key, row, |value| tuple::push(&mut self.key, value))?;
        }
        row.steps().spend(LOOKUP_STEPS);
        let at = self.find_or_insert(grouping);
        for (accumulator, aggregate) in self.groups[at].accumulators.iter_mut().zip(&grouping.aggregates) {
            let before = accumulator.bytes();
            with_normalized(&aggregate.argument, row, |value| match aggregate.order.is_empty() {
                true => accumulator.add(value, &[]),
                false => add_in_order(accumulator, aggregate, value, row, &mut self.key),
            })??;
            row.steps().spend(accumulator.steps());
            self.bytes = self.bytes + accumulator.bytes() - before;
        }
        Ok(())
    }

    fn find_or_insert(&mut self, grouping: &Grouping) -> usize {
        let hash = xxh3_64(&self.key);
        if let Some(at) = self.index.find(hash, |at| self.groups[*at].key == self.key) {
            return *at;
        }
        let at = self.groups.len();
        let group = Group::new(self.key.clone(), grouping);
        self.bytes += group.bytes();
        self.groups.push(group);
        self.index.insert_unique(hash, at, |at| xxh3_64(&self.groups[*at].key));
        at
    }
}

/// Adds a value with its sort key, which is evaluated only if the value counts. `key` is scratch space.
#[inline(never)]
fn add_in_order(
    accumulator: &mut Accumulator,
    aggregate: &Aggregate,
    value: Scalar<'_>,
    row: &Source<'_>,
    key: &mut Vec<u8>,
) -> Result<()> {
    if value == Scalar::Null {
        return Ok(());
    }
    let mut has_null = false;
    key.clear();
    for (term, direction) in &aggregate.order {
        with_normalized(term, row, |part| {
            has_null |= part == Scalar::Null;
            push_key(key, part.into(), *direction);
        })?;
    }
    if has_null && aggregate.function == AggregateFunction::First {
        Ok(())
    } else {
        accumulator.add(value, key)
    }
}

/// The groups of a whole query. A tree grows and shrinks by small steps, where a hash table would double.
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
                        let before = accumulator.bytes();
                        accumulator.merge(more)?;
                        self.bytes = self.bytes + accumulator.bytes() - before;
                    }
                }
            }
        }
        Ok(())
    }

    pub(super) fn pop(&mut self) -> Option<Group> {
        let group = self.groups.pop_first().map(|(key, accumulators)| Group { key, accumulators })?;
        self.bytes -= group.bytes();
        Some(group)
    }
}
