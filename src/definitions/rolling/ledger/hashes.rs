//! A multiset of hashes, with removal. A large one keeps only the hashes below a threshold: distinct sampling
//! (Gibbons, VLDB 2001).
//!
//! ```text
//! threshold (8)
//! for each hash, in ascending order   its count (4), the hash (5)
//! ```

use super::take;
use crate::rolling::set::{ALL, EXACT_VALUES, HASH_BYTES, Seen, hash_of};

const ITEM_BYTES: usize = size_of::<u32>() + HASH_BYTES;

/// The hashes of the values of some labels.
pub(super) struct Hashes {
    /// The hashes below this one are complete.
    threshold: u64,
    /// Hashes with their counts. They may repeat until they are [sorted](Self::sort).
    counts: Vec<(u64, u32)>,
}

impl Hashes {
    pub(super) const EMPTY: Hashes = Hashes { threshold: ALL, counts: Vec::new() };

    pub(super) fn add(&mut self, hash: u64) {
        self.counts.push((hash, 1));
    }

    /// Adds a packed multiset.
    pub(super) fn merge(&mut self, mut packed: &[u8]) {
        self.threshold = self.threshold.min(take(&mut packed).map_or(ALL, u64::from_le_bytes));
        let unpack =
            |item @ &[a, b, c, d, ..]: &[u8; ITEM_BYTES]| (hash_of(item), u32::from_le_bytes([a, b, c, d]));
        self.counts.extend(packed.as_chunks().0.iter().map(unpack));
    }

    pub(super) fn remove(&mut self, hash: u64) {
        if let Some((_, count)) = self.counts.iter_mut().find(|(known, count)| *known == hash && *count > 0) {
            *count -= 1;
        }
    }

    /// Leaves each hash of the sample once.
    fn sort(&mut self) {
        self.counts.retain(|(hash, count)| *hash < self.threshold && *count > 0);
        self.counts.sort_unstable_by_key(|(hash, _)| *hash);
        self.counts.dedup_by(|repeat, first| {
            let is_same = repeat.0 == first.0;
            first.1 = first.1.saturating_add(if is_same { repeat.1 } else { 0 });
            is_same
        });
    }

    /// The number of different values; none if the sample is too small for an estimate.
    pub(super) fn distinct(&self) -> Option<i64> {
        let mut seen = Seen::with_capacity(self.counts.len());
        let sampled =
            self.counts.iter().filter(|(hash, _)| *hash < self.threshold && seen.insert(*hash)).count();
        let estimate = (sampled as u64 * ALL).checked_div(self.threshold)?;
        (self.threshold == ALL || sampled >= EXACT_VALUES).then_some(estimate as i64)
    }

    /// Whether it lacks a hash; none if that may have been dropped.
    pub(super) fn is_unseen(&self, hash: u64) -> Option<bool> {
        let is_seen = self.counts.iter().any(|(known, _)| *known == hash);
        (is_seen || hash < self.threshold).then_some(!is_seen)
    }

    pub(super) fn pack(mut self) -> Vec<u8> {
        self.sort();
        let mut out = self.threshold.to_le_bytes().to_vec();
        for (hash, count) in self.counts {
            out.extend_from_slice(&count.to_le_bytes());
            out.extend_from_slice(&hash.to_le_bytes()[..HASH_BYTES]);
        }
        out
    }

    /// Drops the largest eighth of the hashes of a packed multiset; none if it is empty.
    pub(super) fn shrink(packed: &mut Vec<u8>) -> Option<()> {
        let (threshold, items) = packed.split_first_chunk_mut()?;
        let items = items.as_chunks::<ITEM_BYTES>().0;
        let kept = items.len() * 7 / 8;
        *threshold = hash_of(items.get(kept)?).to_le_bytes();
        packed.truncate(size_of::<u64>() + kept * ITEM_BYTES);
        Some(())
    }
}
