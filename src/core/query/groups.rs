//! Groups by the tuples of their keys: hash aggregation on the primaries, and a tree for the merge.

use std::collections::{BTreeMap, btree_map::Entry};

use hashbrown::HashTable;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{accumulator::Accumulator, values::with_normalized};
use crate::expr::{Grouping, Source};
use embergrid_base::{
    row::{Scalar, tuple},
    types::Result,
};

/// The memory of a group beside its key and accumulators: its share of a table or tree, and the allocator's rounding.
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

    /// The values of its keys, then those of its aggregates.
    pub(super) fn values(&self, grouping: &Grouping) -> Result<Vec<Scalar<'_>>> {
        let mut values = tuple::values(&self.key)?;
        for (accumulator, aggregate) in self.accumulators.iter().zip(&grouping.aggregates) {
            values.push(accumulator.finish(aggregate)?);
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
    /// The key of the current row.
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
            with_normalized(&aggregate.argument, row, |value| accumulator.add(value))??;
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
        let (at, group) = (self.groups.len(), Group::new(self.key.clone(), grouping));
        self.bytes += group.bytes();
        self.groups.push(group);
        self.index.insert_unique(hash, at, |at| xxh3_64(&self.groups[*at].key));
        at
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
