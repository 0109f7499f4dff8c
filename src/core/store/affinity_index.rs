//! A secondary index of one table: its rows by the affinity of their keys.

use std::{cmp::Ordering, collections::BTreeSet};

use parking_lot::RwLock;
use xxhash_rust::xxh3::xxh3_64;

use super::Record;
use embergrid_base::types::affinity_of;

/// A B-tree of row handles, in which the rows of an entity are neighbours. A change takes logarithmic time, however many rows the
/// entity has.
#[derive(Default)]
pub struct AffinityIndex(RwLock<BTreeSet<Entry>>);

struct Entry {
    /// The hash of the affinity. It decides most comparisons without a look at the row.
    hash: u64,
    /// `None` only in the lower bound of a search.
    row: Option<Record>,
}

impl AffinityIndex {
    /// Adds a row, or replaces the one with its key.
    pub(super) fn insert(&self, row: &Record) {
        self.0.write().replace(Entry::of(row));
    }

    pub(super) fn remove(&self, row: &Record) {
        self.0.write().remove(&Entry::of(row));
    }

    /// The rows of these entities; `None` if there are more than `max_rows`.
    pub fn rows_of<'a>(
        &self,
        affinities: impl Iterator<Item = &'a [u8]>,
        max_rows: usize,
    ) -> Option<Vec<Record>> {
        let mut rows = Vec::new();
        for affinity in affinities {
            let (entries, hash) = (self.0.read(), xxh3_64(affinity));
            let range = entries.range(Entry { hash, row: None }..).take_while(|entry| entry.hash == hash);
            let allowed = max_rows - rows.len();
            let found: Vec<&Record> =
                range.flat_map(|entry| &entry.row).take(allowed.saturating_add(1)).collect();
            if found.len() > allowed {
                return None;
            }
            Record::prefetch(&found);
            rows.extend(found.into_iter().filter(|row| affinity_of(row.key()) == Some(affinity)).cloned());
        }
        Some(rows)
    }
}

impl Entry {
    fn of(row: &Record) -> Self {
        Entry { hash: xxh3_64(affinity_of(row.key()).unwrap_or_default()), row: Some(row.clone()) }
    }

    fn key(&self) -> Option<&[u8]> {
        self.row.as_ref().map(Record::key)
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        self.hash.cmp(&other.hash).then_with(|| self.key().cmp(&other.key()))
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Entry {}
