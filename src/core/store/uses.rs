//! Approximate read frequencies of a table's rows, by which a cache chooses the rows to evict.
//!
//! As in TinyLFU, there is a fixed array of small saturating counters. A key's hash chooses its counter, so
//! several rows may share one. All counters are halved periodically, so that old reads fade.
//!
//! A table creates the counters at its first eviction. They are read and written without synchronisation: a
//! lost increment does not matter.

use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};

use super::KeyHash;

/// The number of counters: a power of two, about the number of rows that one partition has of a large map.
const COUNTERS: usize = 4_096;
/// The value at which a counter saturates. Higher counts would add no information, and a row that is read all
/// the time then causes no more writes to its counter.
const MAX_USES: u8 = 15;

/// The counters of one table.
pub(super) struct Uses {
    counters: Box<[AtomicU8]>,
    /// The number of evictions since the counters were last halved.
    evictions: AtomicUsize,
}

impl Uses {
    pub(super) fn new() -> Self {
        let counters = (0..COUNTERS).map(|_| AtomicU8::new(0)).collect();
        Uses { counters, evictions: AtomicUsize::new(0) }
    }

    /// Counts a read of the row with this hash.
    pub(super) fn record_read(&self, hash: KeyHash) {
        let counter = self.counter(hash);
        let uses = counter.load(Ordering::Relaxed);
        if uses < MAX_USES {
            counter.store(uses + 1, Ordering::Relaxed);
        }
    }

    /// The number of recent reads of the row, and of all others that share its counter.
    pub(super) fn read_count(&self, hash: KeyHash) -> u8 {
        self.counter(hash).load(Ordering::Relaxed)
    }

    /// Counts an eviction. After every [`COUNTERS`] evictions all counters are halved, so that old reads
    /// count for less.
    pub(super) fn record_eviction(&self) {
        let evictions = self.evictions.load(Ordering::Relaxed) + 1;
        self.evictions.store(evictions % COUNTERS, Ordering::Relaxed);
        if evictions == COUNTERS {
            for counter in &self.counters {
                counter.store(counter.load(Ordering::Relaxed) / 2, Ordering::Relaxed);
            }
        }
    }

    fn counter(&self, hash: KeyHash) -> &AtomicU8 {
        // The table chooses shards by high bits of the hash and slots by low ones, so this takes bits in
        // between.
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

        uses.record_read(once);
        (0..100).for_each(|_| uses.record_read(often));
        assert_eq!(
            [uses.read_count(often), uses.read_count(once), uses.read_count(KeyHash(0))],
            [MAX_USES, 1, 0]
        );

        (1..COUNTERS).for_each(|_| uses.record_eviction());
        assert_eq!(uses.read_count(often), MAX_USES);

        uses.record_eviction();
        assert_eq!([uses.read_count(often), uses.read_count(once)], [MAX_USES / 2, 0]);
    }
}
