//! The progress of a source in one partition, from which its lag follows.

use std::collections::VecDeque;

use embergrid_types::Timestamp;

/// The batches that may not be committed: the offset after each, and the time of its first record.
#[derive(Default)]
pub(super) struct Progress(VecDeque<(u64, Timestamp)>);

impl Progress {
    pub(super) fn received(&mut self, end: u64, first: Timestamp) {
        self.0.push_back((end, first));
    }

    /// The time of the oldest batch with records from the offset `committed` on.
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
