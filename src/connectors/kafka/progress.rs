//! Tracks the age of the oldest uncommitted record of a Kafka partition, which a source reports as its lag.

use std::collections::VecDeque;

use embergrid_types::Timestamp;

/// The received batches that may not be committed yet, oldest first. Each has the offset after its last
/// record, and the time of its first.
#[derive(Default)]
pub(super) struct Progress(VecDeque<(u64, Timestamp)>);

impl Progress {
    /// Adds a batch that ends before the offset `end`, and whose first record has the time `first`.
    pub(super) fn received(&mut self, end: u64, first: Timestamp) {
        self.0.push_back((end, first));
    }

    /// Forgets the batches that lie wholly before the offset `committed`, and returns the time of the oldest
    /// one left.
    pub(super) fn oldest(&mut self, committed: u64) -> Option<Timestamp> {
        while self.0.pop_front_if(|(end, _)| *end <= committed).is_some() {}
        self.0.front().map(|(_, time)| *time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_ends_when_records_are_committed() {
        let mut progress = Progress::default();
        progress.received(20, Timestamp(1));
        progress.received(30, Timestamp(2));
        assert_eq!(
            [10, 20, 31].map(|committed| progress.oldest(committed)),
            [Some(Timestamp(1)), Some(Timestamp(2)), None]
        );
    }
}
