//! Examples for the report that compares a new revision of a model and its rules (the *candidate*) with a
//! *baseline*: some of the rows to which the two give different outcomes.
//!
//! This is a bottom-k sample, which keeps the rows whose keys have the lowest hashes. It does not depend on
//! the order of arrival, so the samples of several nodes can be merged.
//!
//! The sample holds keys, which an *erasure* (the removal of all data of an entity) must not leave behind. It
//! cannot tell which keys were erased, so it drops all its rows when the map has had another erasure.

use std::collections::BTreeMap;

use embergrid_api::report::comparison::ChangedRow;
use embergrid_types::Key;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The size of the sample.
const MAX_ROWS: usize = 100;

/// The changed rows whose keys have the lowest hashes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChangedRows {
    /// The number of [erasures](embergrid_catalog::Map::erasures) that the map had had when the rows were
    /// compared.
    erasures: u32,
    by_hash: BTreeMap<u64, ChangedRow>,
}

impl ChangedRows {
    /// Offers the row with a packed key, and its outcomes in a column under the baseline and the candidate.
    /// `erasures` is the map's present number of erasures.
    pub(super) fn offer(&mut self, erasures: u32, key: &[u8], column: &str, outcomes: [&str; 2]) {
        let hash = xxh3_64(key);
        if !self.admits(erasures, hash) {
            return;
        }

        let Ok(key) = Key::from_packed(key) else { return };
        let affinity = key.affinity().map(|affinity| String::from_utf8_lossy(affinity).into_owned());
        let [baseline, candidate] = outcomes.map(str::to_owned);
        let row = ChangedRow { key: key.text(), affinity, column: column.to_owned(), baseline, candidate };
        self.insert(hash, row);
    }

    pub(super) fn merge(&mut self, other: &ChangedRows) {
        for (hash, row) in &other.by_hash {
            if self.admits(other.erasures, *hash) {
                self.insert(*hash, row.clone());
            }
        }
    }

    /// The rows, or none if the map has had more erasures since they were compared.
    pub(super) fn rows(&self, erasures: u32) -> Vec<ChangedRow> {
        if erasures > self.erasures {
            return Vec::new();
        }
        self.by_hash.values().cloned().collect()
    }

    /// Whether a row belongs in the sample. If the row is from after a later erasure than the sample, the
    /// sample is emptied first.
    fn admits(&mut self, erasures: u32, hash: u64) -> bool {
        if erasures < self.erasures {
            return false;
        }
        if erasures > self.erasures {
            *self = ChangedRows { erasures, by_hash: BTreeMap::new() };
        }

        self.by_hash.len() < MAX_ROWS
            || self.by_hash.last_key_value().is_some_and(|(highest, _)| hash < *highest)
    }

    fn insert(&mut self, hash: u64, row: ChangedRow) {
        self.by_hash.insert(hash, row);
        if self.by_hash.len() > MAX_ROWS {
            self.by_hash.pop_last();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(erasures: u32, keys: impl Iterator<Item = i64>) -> ChangedRows {
        let mut rows = ChangedRows::default();
        keys.for_each(|key| rows.offer(erasures, Key::from(key).packed(), "decision", ["approve", "review"]));
        rows
    }

    #[test]
    fn merged_samples_equal_the_sample_of_all_rows() {
        let mut merged = sample(0, (300..1_000).rev());
        merged.merge(&sample(0, 0..300));
        assert_eq!(merged, sample(0, 0..1_000));
        assert_eq!(merged.rows(0).len(), MAX_ROWS);
    }

    #[test]
    fn no_key_from_before_an_erasure_is_shown() {
        let mut rows = sample(0, 0..5);
        assert_eq!((rows.rows(0).len(), rows.rows(1).len()), (5, 0));
        rows.merge(&sample(1, 7..8));
        rows.merge(&sample(0, 0..5));
        assert_eq!(rows, sample(1, 7..8));
    }
}
