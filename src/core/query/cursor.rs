//! Keyset pagination over one partition, for queries and jobs (protocol rules 83 and 84).

use std::vec;

use embergrid_types::Key;
use xxhash_rust::xxh3::xxh3_64;

use crate::store::Record;

/// Rows in scan order: by an unseeded hash of the key, then by key. The order depends on nothing but the
/// keys, so the last key is a position on every replica. With the hash first, sorting does not touch the
/// rows.
#[derive(Debug)]
pub struct ScanCursor {
    rows: vec::IntoIter<(u64, Record)>,
    bytes: usize,
}

impl ScanCursor {
    /// Sorts the rows that follow `after`, whose row need not exist any more.
    pub fn new(rows: Vec<Record>, after: Option<&Key>) -> Self {
        let mut rows: Vec<_> = rows.into_iter().map(|row| (xxh3_64(row.key()), row)).collect();
        if let Some(after) = after.map(Self::rank) {
            rows.retain(|(hash, row)| (*hash, row.key()) > after);
        }
        // Two passes, because a comparison of numbers alone has no branch.
        rows.sort_unstable_by_key(|(hash, _)| *hash);
        for collisions in rows.chunk_by_mut(|a, b| a.0 == b.0) {
            collisions.sort_unstable_by(|a, b| a.1.key().cmp(b.1.key()));
        }
        ScanCursor { bytes: rows.capacity() * size_of::<(u64, Record)>(), rows: rows.into_iter() }
    }

    /// The place of a key in scan order.
    pub(crate) fn rank(key: &Key) -> (u64, &[u8]) {
        (xxh3_64(key.packed()), key.packed())
    }

    /// The number of rows that are left.
    pub fn remaining(&self) -> usize {
        self.rows.len()
    }

    /// Its memory, without the rows.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Iterator for ScanCursor {
    type Item = Record;

    #[inline]
    fn next(&mut self) -> Option<Record> {
        self.rows.next().map(|(_, row)| row)
    }
}
