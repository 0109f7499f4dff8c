//! A set of partitions as a bitmap. The heartbeats of feeds use it to name the partitions of a subscriber.

use embergrid_types::PartitionId;
use serde::{Deserialize, Serialize};

/// A set of partitions. Operations on whole sets handle 64 partitions at a time, which keeps heartbeats
/// cheap.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PartitionSet {
    words: Vec<u64>,
}

/// The index of a partition's word, and its bit in that word.
fn locate(partition: PartitionId) -> (usize, u64) {
    (usize::from(partition.0 / 64), 1 << (partition.0 % 64))
}

impl PartitionSet {
    /// Adds a partition.
    pub fn insert(&mut self, partition: PartitionId) {
        let (index, bit) = locate(partition);
        if self.words.len() <= index {
            self.words.resize(index + 1, 0);
        }
        self.words[index] |= bit;
    }

    /// Removes a partition.
    pub fn remove(&mut self, partition: PartitionId) {
        let (index, bit) = locate(partition);
        if let Some(word) = self.words.get_mut(index) {
            *word &= !bit;
        }
    }

    /// Whether the set has a partition.
    pub fn contains(&self, partition: PartitionId) -> bool {
        let (index, bit) = locate(partition);
        self.words.get(index).is_some_and(|word| word & bit != 0)
    }

    /// Whether the set has no partition.
    pub fn is_empty(&self) -> bool {
        self.words.iter().all(|word| *word == 0)
    }

    /// The partitions that are in both sets.
    pub fn intersection(&self, other: &PartitionSet) -> PartitionSet {
        let words = self.words.iter().zip(&other.words).map(|(own, other)| own & other);
        PartitionSet { words: words.collect() }
    }

    /// Removes the partitions of another set.
    pub fn remove_all(&mut self, other: &PartitionSet) {
        for (own, other) in self.words.iter_mut().zip(&other.words) {
            *own &= !other;
        }
    }

    /// The partitions, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = PartitionId> {
        let words = (0..=u16::MAX / 64).zip(&self.words).filter(|(_, word)| **word != 0);
        words.flat_map(|(index, word)| {
            let bits = (0..64).filter(move |bit| word & (1 << bit) != 0);
            bits.map(move |bit| PartitionId(index * 64 + bit))
        })
    }
}

impl FromIterator<PartitionId> for PartitionSet {
    fn from_iter<I: IntoIterator<Item = PartitionId>>(partitions: I) -> Self {
        let mut set = PartitionSet::default();
        for partition in partitions {
            set.insert(partition);
        }
        set
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn partitions() -> impl Strategy<Value = BTreeSet<PartitionId>> {
        prop::collection::btree_set(prop_oneof![0..200_u16, Just(u16::MAX)].prop_map(PartitionId), 0..60)
    }

    proptest! {
        #[test]
        fn it_behaves_as_a_tree_set(left in partitions(), right in partitions()) {
            let mut set: PartitionSet = left.iter().copied().collect();
            let other: PartitionSet = right.iter().copied().collect();
            prop_assert!(set.intersection(&other).iter().eq(left.intersection(&right).copied()));

            set.remove_all(&other);
            prop_assert!(set.iter().eq(left.difference(&right).copied()));

            for partition in left {
                prop_assert_eq!(set.contains(partition), !right.contains(&partition));
                set.remove(partition);
            }
            prop_assert!(set.is_empty());
        }
    }
}
