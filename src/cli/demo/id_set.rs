//! An atomic bit set of payment ids. The demo's concurrent tasks use such sets to record which payments were
//! sent, acknowledged and alerted, for the final check.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A set of payment ids below a bound.
#[derive(Debug)]
pub(super) struct IdSet(Box<[AtomicU64]>);

impl IdSet {
    /// Creates an empty set for ids below `bound`.
    pub(super) fn below(bound: u64) -> Self {
        IdSet((0..bound.div_ceil(64)).map(|_| AtomicU64::new(0)).collect())
    }

    /// Marks an id, and returns true if it was not marked before. Ignores ids out of range.
    pub(super) fn insert(&self, id: i64) -> bool {
        self.word(id).is_some_and(|(word, bit)| word.fetch_or(bit, Relaxed) & bit == 0)
    }

    /// Whether the id is marked.
    pub(super) fn has(&self, id: i64) -> bool {
        self.word(id).is_some_and(|(word, bit)| word.load(Relaxed) & bit != 0)
    }

    /// The number of marked ids.
    pub(super) fn count(&self) -> u64 {
        self.0.iter().map(|word| u64::from(word.load(Relaxed).count_ones())).sum()
    }

    fn word(&self, id: i64) -> Option<(&AtomicU64, u64)> {
        let id = usize::try_from(id).ok()?;
        self.0.get(id / 64).map(|word| (word, 1 << (id % 64)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_new_once() {
        let id_set = IdSet::below(100);
        assert!(id_set.insert(64));
        assert!(!id_set.insert(64));
        assert!(id_set.insert(0));
        assert!(!id_set.insert(-1));
        assert!(!id_set.insert(1000));
        assert!(id_set.has(64) && !id_set.has(63) && !id_set.has(1000));
        assert_eq!(id_set.count(), 2);
    }
}
