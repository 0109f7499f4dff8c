//! A secondary index that finds the rows of one table by the affinity of their keys.
//!
//! The *affinity* is the part of a key that chooses its partition. It names an *entity*, such as the card of
//! a payment. A query for a few entities uses this index instead of a scan. The table maintains it with every
//! change, if its map declares the index.

use std::{cmp::Ordering, collections::BTreeSet, ops::Bound};

use embergrid_types::affinity_of;
use parking_lot::RwLock;
use xxhash_rust::xxh3::xxh3_64;

use super::Record;

/// The most rows that a reader copies under one lock, so that a large entity does not hold up writes.
const CHUNK_ROWS: usize = 256;

/// A B-tree of row handles, in which the rows of an entity are neighbours. A change takes logarithmic time,
/// however many rows the entity has.
#[derive(Default)]
pub struct AffinityIndex(RwLock<BTreeSet<Entry>>);

struct Entry {
    /// The hash of the affinity. It decides most comparisons without reading the row.
    hash: u64,
    /// `None` only in the lower bound of a search.
    row: Option<Record>,
}

impl AffinityIndex {
    /// Adds a row, or replaces the one with its key.
    pub(super) fn insert(&self, row: &Record) {
        self.0.write().replace(Entry::for_row(row));
    }

    pub(super) fn remove(&self, row: &Record) {
        self.0.write().remove(&Entry::for_row(row));
    }

    /// Returns the rows whose keys have one of these affinities, or `None` if there are more than `max_rows`.
    pub fn rows_of<'a>(
        &self,
        affinities: impl Iterator<Item = &'a [u8]>,
        max_rows: usize,
    ) -> Option<Vec<Record>> {
        let mut rows = Vec::new();
        for affinity in affinities {
            // `None` sorts before every key, so the first chunk begins at the first row with this hash.
            let mut position = Entry { hash: xxh3_64(affinity), row: None };
            loop {
                // A full chunk may have a successor, which begins after its last row. A shorter one is the
                // last.
                let chunk = self.chunk_after(&position);
                position.row = chunk.get(CHUNK_ROWS - 1).cloned();

                // Another affinity may have the same hash.
                rows.extend(chunk.into_iter().filter(|row| affinity_of(row.key()) == Some(affinity)));
                if rows.len() > max_rows {
                    return None;
                }
                if position.row.is_none() {
                    break;
                }
            }
        }
        Some(rows)
    }

    /// Returns up to [`CHUNK_ROWS`] rows that follow `position` and have its hash.
    fn chunk_after(&self, position: &Entry) -> Vec<Record> {
        let entries = self.0.read();
        let range = entries.range((Bound::Excluded(position), Bound::Unbounded));
        let same_hash = range.take_while(|entry| entry.hash == position.hash);
        let rows: Vec<&Record> = same_hash.flat_map(|entry| &entry.row).take(CHUNK_ROWS).collect();

        // Cloning a handle writes to the row's reference count, which would miss the cache row by row.
        Record::prefetch(&rows);
        rows.into_iter().cloned().collect()
    }
}

impl Entry {
    fn for_row(row: &Record) -> Self {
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
