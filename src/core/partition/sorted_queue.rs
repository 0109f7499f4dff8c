//! An ordered map for keys that mostly come and go in ascending order, such as deadlines and request numbers.

use std::collections::VecDeque;

/// A ring buffer that is sorted by key.
///
/// An insertion at the back or a removal at the front takes a fraction of the instructions of a B-tree.
/// Anywhere else, it has to move items. So the queue suits the operations in flight, but not a long backlog.
#[derive(Debug)]
pub(crate) struct SortedQueue<K, V = ()>(VecDeque<(K, V)>);

impl<K, V> Default for SortedQueue<K, V> {
    fn default() -> Self {
        SortedQueue(VecDeque::new())
    }
}

impl<K: Copy + Ord, V> SortedQueue<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The least key.
    pub(crate) fn first(&self) -> Option<K> {
        self.0.front().map(|(key, _)| *key)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = K> {
        self.0.iter().map(|(key, _)| *key)
    }

    #[inline]
    pub(crate) fn get(&self, key: K) -> Option<&V> {
        self.search(key).ok().map(|index| &self.0[index].1)
    }

    /// Inserts a value, or replaces the one that the key has.
    #[inline]
    pub(crate) fn insert(&mut self, key: K, value: V) {
        match self.search(key) {
            Err(index) if index == self.len() => self.0.push_back((key, value)),
            Err(index) => self.0.insert(index, (key, value)),
            Ok(index) => self.0[index].1 = value,
        }
    }

    #[inline]
    pub(crate) fn remove(&mut self, key: K) {
        if self.first() == Some(key) {
            self.0.pop_front();
        } else if let Ok(index) = self.search(key) {
            self.0.remove(index);
        }
    }

    pub(crate) fn retain(&mut self, is_kept: impl Fn(&K) -> bool) {
        self.0.retain(|(key, _)| is_kept(key));
    }

    /// Binary search, with a shortcut for a key above all others. An `Err` has the index at which the key
    /// would be inserted.
    #[inline]
    fn search(&self, key: K) -> Result<usize, usize> {
        match self.0.back() {
            Some((last, _)) if *last >= key => self.0.binary_search_by_key(&key, |(key, _)| *key),
            _ => Err(self.len()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn it_agrees_with_a_b_tree(changes in vec((0..12_u8, any::<Option<u8>>()), 0..80)) {
            let mut queue = SortedQueue::default();
            let mut tree = BTreeMap::new();
            for (key, value) in changes {
                match value {
                    Some(value) => (queue.insert(key, value), tree.insert(key, value)),
                    None => (queue.remove(key), tree.remove(&key)),
                };
                assert!(queue.keys().eq(tree.keys().copied()));
                assert_eq!(queue.get(key), tree.get(&key));
            }
        }
    }
}
