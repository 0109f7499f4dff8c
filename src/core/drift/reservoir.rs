//! Reservoir sampling (Vitter 1985, algorithm R), which picks the rows for reference data and for drift
//! monitoring.
//!
//! Once the sample is full, the item at index `i` of the stream draws a number from 0 to `i`. If that is a
//! slot of the sample, it replaces the item there. A hash of the index stands in for the random number, so
//! the same stream always gives the same sample.

use xxhash_rust::xxh3::xxh3_64;

/// A uniform sample of a stream of unknown length.
#[derive(Debug)]
pub struct Reservoir<T> {
    capacity: usize,
    items: Vec<T>,
}

impl<T> Reservoir<T> {
    /// An empty sample of at most `capacity` items.
    pub fn new(capacity: usize) -> Self {
        Reservoir { capacity, items: Vec::new() }
    }

    /// The slot of the item at `index` in the stream, if it enters a sample of that capacity.
    #[inline]
    pub fn slot(index: u64, capacity: usize) -> Option<usize> {
        // The high half of the product maps the hash to `0..=index` without a division.
        let hash = xxh3_64(&index.to_le_bytes());
        let drawn = (u128::from(hash) * (u128::from(index) + 1)) >> 64;
        (drawn < capacity as u128).then_some(drawn as usize)
    }

    /// Offers the item at `index` in the stream. Returns the item that is left out: this one, or the one that
    /// it replaces.
    pub fn offer(&mut self, index: u64, item: T) -> Option<T> {
        if !self.is_full() {
            self.items.push(item);
            return None;
        }
        match Self::slot(index, self.capacity) {
            Some(slot) => Some(std::mem::replace(&mut self.items[slot], item)),
            None => Some(item),
        }
    }

    /// Evicts a random item, and lowers the capacity to the number of the others. A caller uses this when the
    /// items take too much memory.
    ///
    /// Returns `None`, and changes nothing, if fewer than `least` items would stay.
    pub fn shrink(&mut self, least: usize) -> Option<T> {
        let remaining = self.items.len().checked_sub(1)?;
        if remaining < least {
            return None;
        }
        self.capacity = remaining;

        // The draw for the last index is always one of the slots.
        let evicted = Self::slot(remaining as u64, self.items.len())?;
        Some(self.items.swap_remove(evicted))
    }

    /// Whether it has as many items as it can hold.
    pub fn is_full(&self) -> bool {
        self.items.len() == self.capacity
    }

    /// Takes the sample, and leaves the reservoir empty.
    pub fn take(&mut self) -> Vec<T> {
        std::mem::take(&mut self.items)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_of_a_stream_has_its_share() {
        assert!((0..1_000).all(|index| Reservoir::<u64>::slot(index, 1_000).is_some()));
        let mut reservoir = Reservoir::new(1_000);
        let mut tenths = [0; 10];
        let left_out = (0..100_000).filter_map(|index| reservoir.offer(index, index)).count();
        assert_eq!(left_out, 99_000);
        reservoir.take().iter().for_each(|index| tenths[*index as usize / 10_000] += 1);
        assert!(tenths.iter().all(|count| (70..130).contains(count)), "{tenths:?}");
    }

    #[test]
    fn a_sample_that_has_shrunk_stays_uniform() {
        let mut reservoir = Reservoir::new(100_000);
        assert!((0..5_000).all(|index| reservoir.offer(index, index).is_none()));
        assert_eq!(std::iter::from_fn(|| reservoir.shrink(1_000)).count(), 4_000);
        assert!((5_000..10_000).all(|index| reservoir.offer(index, index).is_some()));
        let early = reservoir.take().iter().filter(|index| **index < 2_000).count();
        assert!((160..240).contains(&early), "{early}");
    }
}
