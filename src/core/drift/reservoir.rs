//! Reservoir sampling (Vitter 1985, algorithm R). A hash of an item's index replaces the random number, so the same stream always
//! gives the same sample.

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
        let drawn = (u128::from(xxh3_64(&index.to_le_bytes())) * (u128::from(index) + 1)) >> 64;
        (drawn < capacity as u128).then_some(drawn as usize)
    }

    /// Offers the item at `index` in the stream. Returns the item that is left out: this one, or the one that it replaces.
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
        let (mut reservoir, mut tenths) = (Reservoir::new(1_000), [0; 10]);
        let left_out = (0..100_000).filter_map(|index| reservoir.offer(index, index)).count();
        assert_eq!(left_out, 99_000);
        reservoir.take().iter().for_each(|index| tenths[*index as usize / 10_000] += 1);
        assert!(tenths.iter().all(|count| (70..130).contains(count)), "{tenths:?}");
    }
}
