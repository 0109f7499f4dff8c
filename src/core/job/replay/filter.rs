//! A Bloom filter of streams, with one hash function.
//!
//! Only the streams that have a read need their events. A filter tells most others from them, where an exact
//! set would take too much memory or be too long to send.

use serde::{Deserialize, Serialize};

use super::streams::StreamId;

/// The words of the filter. Their number is a power of two.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct StreamFilter(Vec<u64>);

impl StreamFilter {
    const MIN_BYTES: usize = 1 << 10;

    /// An empty filter of at most `bytes`, or of 1 KiB if that is more.
    pub(super) fn new(bytes: usize) -> Self {
        let words = bytes.max(Self::MIN_BYTES) / size_of::<u64>();
        StreamFilter(vec![0; 1 << words.ilog2()])
    }

    /// Its memory in bytes.
    pub(super) fn bytes(&self) -> usize {
        size_of_val(self.0.as_slice())
    }

    pub(super) fn insert(&mut self, id: &StreamId) {
        let (word, bit) = self.place(id);
        self.0[word] |= bit;
    }

    pub(super) fn may_contain(&self, id: &StreamId) -> bool {
        let (word, bit) = self.place(id);
        self.0.get(word).is_some_and(|bits| bits & bit != 0)
    }

    /// A filter of at most `bytes` that has all streams of this one.
    pub(super) fn shrunk_to(&self, bytes: usize) -> Self {
        // The new length divides the old one, so all streams of an old word belong in the same new word.
        let mut shrunk = StreamFilter::new(bytes.min(self.bytes()));
        let words = shrunk.0.len();
        for (index, bits) in self.0.iter().enumerate() {
            shrunk.0[index % words] |= bits;
        }
        shrunk
    }

    /// The index of a stream's word, and the mask of its bit.
    fn place(&self, id: &StreamId) -> (usize, u64) {
        let hash = id.stable_hash();
        ((hash / 64 % self.0.len().max(1) as u64) as usize, 1 << (hash % 64))
    }
}

#[cfg(test)]
mod tests {
    use embergrid_types::{Key, KeyRef, MapId};

    use super::*;

    #[test]
    fn a_shrunk_filter_keeps_its_streams_and_rejects_most_others() {
        let id = |number| StreamId(MapId(1), Key::new(KeyRef::I64(number), None).unwrap());
        let mut filter = StreamFilter::new(100_000);
        (0..500).for_each(|number| filter.insert(&id(number)));

        let shrunk = filter.shrunk_to(3_000);
        assert_eq!(shrunk.bytes(), 2_048);
        assert!((0..500).all(|number| shrunk.may_contain(&id(number))));
        assert!((500..1_500).filter(|number| shrunk.may_contain(&id(*number))).count() < 100);
    }
}
