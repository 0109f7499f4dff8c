//! Approximate read frequencies: a small counter for each group of keys with equal hashes, as in TinyLFU.
//!
//! They are used only for eviction, and created at the first one. Counters are read and written without
//! synchronisation: a lost increment does not matter.

use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};

use super::KeyHash;

/// A power of two, about the number of rows that one partition has of a large map.
const COUNTERS: usize = 4_096;
/// Beyond this, more uses say nothing more, and a row that is read all the time is not written to.
const MAX_USES: u8 = 15;

/// The counters of one table.
pub(super) struct Uses {
    counters: Box<[AtomicU8]>,
    evictions: AtomicUsize,
}

impl Uses {
    pub(super) fn new() -> Self {
        let counters = (0..COUNTERS).map(|_| AtomicU8::new(0)).collect();
        Uses { counters, evictions: AtomicUsize::new(0) }
    }

    /// The row with this hash was read.
    pub(super) fn note(&self, hash: KeyHash) {
        let counter = self.counter(hash);
        let uses = counter.load(Ordering::Relaxed);
        if uses < MAX_USES {
            counter.store(uses + 1, Ordering::Relaxed);
        }
    }

    /// The recent read count of the row, together with all others of its group.
    pub(super) fn of(&self, hash: KeyHash) -> u8 {
        self.counter(hash).load(Ordering::Relaxed)
    }

    /// A row was evicted. What was read long ago counts for less: all counters are halved now and then.
    pub(super) fn note_eviction(&self) {
        let evictions = self.evictions.load(Ordering::Relaxed) + 1;
        self.evictions.store(evictions % COUNTERS, Ordering::Relaxed);
        if evictions == COUNTERS {
            for counter in &self.counters {
                counter.store(counter.load(Ordering::Relaxed) / 2, Ordering::Relaxed);
            }
        }
    }

    fn counter(&self, hash: KeyHash) -> &AtomicU8 {
        // Tables choose shards and slots by other bits.
        &self.counters[(hash.0 >> 20) as usize % COUNTERS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_are_counted_up_to_a_point_and_fade_with_evictions() {
        let uses = Uses::new();
        let often = KeyHash(1 << 20);
        let once = KeyHash(2 << 20);
        uses.note(once);
        (0..100).for_each(|_| uses.note(often));
        assert_eq!([uses.of(often), uses.of(once), uses.of(KeyHash(0))], [MAX_USES, 1, 0]);
        (1..COUNTERS).for_each(|_| uses.note_eviction());
        assert_eq!(uses.of(often), MAX_USES);
        uses.note_eviction();
        assert_eq!([uses.of(often), uses.of(once)], [MAX_USES / 2, 0]);
    }
}
