//! A multiset of hashes with removal, for the rolling features `distinct` and `unseen` over labels. A *label*
//! is a fact about a row, such as a chargeback, that becomes known later and can be taken back.
//!
//! Each hash has a count, so that a value stays in the set until its last label is removed. A large set keeps
//! only the hashes below a threshold. Hashes are uniform, so those are a random sample of the values, from
//! which their number is estimated: distinct sampling (Gibbons, VLDB 2001).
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
    /// No hash below this one has been dropped. It is [`ALL`] for a set that is exact.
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
        // The union is complete only where both parts are.
        let packed_threshold = take(&mut packed).map_or(ALL, u64::from_le_bytes);
        self.threshold = self.threshold.min(packed_threshold);

        self.counts.extend(packed.as_chunks().0.iter().map(unpack_item));
    }

    pub(super) fn remove(&mut self, hash: u64) {
        if let Some((_, count)) = self.counts.iter_mut().find(|(known, count)| *known == hash && *count > 0) {
            *count -= 1;
        }
    }

    /// Sorts the hashes and adds up their repeats. It drops those that are removed, or not below the
    /// threshold.
    fn sort(&mut self) {
        self.counts.retain(|(hash, count)| *hash < self.threshold && *count > 0);
        self.counts.sort_unstable_by_key(|(hash, _)| *hash);
        self.counts.dedup_by(|repeat, first| {
            let is_same = repeat.0 == first.0;
            if is_same {
                first.1 = first.1.saturating_add(repeat.1);
            }
            is_same
        });
    }

    /// The number of different values; none if the sample is too small for an estimate.
    pub(super) fn distinct(&self) -> Option<i64> {
        let mut seen = Seen::with_capacity(self.counts.len());
        let sampled =
            self.counts.iter().filter(|(hash, _)| *hash < self.threshold && seen.insert(*hash)).count();

        // The sample covers the fraction `threshold / ALL` of all hashes.
        let estimate = (sampled as u64 * ALL).checked_div(self.threshold)?;
        let is_reliable = self.threshold == ALL || sampled >= EXACT_VALUES;
        is_reliable.then_some(estimate as i64)
    }

    /// Whether the set lacks a hash; `None` if sampling may have dropped it.
    pub(super) fn is_unseen(&self, hash: u64) -> Option<bool> {
        if self.counts.iter().any(|(known, _)| *known == hash) {
            return Some(false);
        }
        if hash < self.threshold { Some(true) } else { None }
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

    /// Drops the largest eighth of the hashes of a packed multiset, and lowers its threshold to the first
    /// dropped one. Returns `None` if it is empty.
    pub(super) fn shrink(packed: &mut Vec<u8>) -> Option<()> {
        let (threshold, items) = packed.split_first_chunk_mut()?;
        let items = items.as_chunks::<ITEM_BYTES>().0;
        let kept = items.len() * 7 / 8;
        *threshold = hash_of(items.get(kept)?).to_le_bytes();
        packed.truncate(size_of::<u64>() + kept * ITEM_BYTES);
        Some(())
    }
}

/// The hash and the count in a packed item.
fn unpack_item(item: &[u8; ITEM_BYTES]) -> (u64, u32) {
    let [a, b, c, d, ..] = *item;
    (hash_of(item), u32::from_le_bytes([a, b, c, d]))
}
