//! The progress of a source in one partition, from which its lag follows.

use std::collections::VecDeque;

use embergrid_base::types::Timestamp;

/// Offsets here are those of the next record.
pub(super) struct Progress {
    /// The offset up to which everything is queued for the map.
    queued: u64,
    /// The batches that may not be committed: the end of each, and the time of its first record.
    batches: VecDeque<(u64, Timestamp)>,
}

impl Progress {
    pub(super) fn new(start: u64) -> Self {
        Progress { queued: start, batches: VecDeque::new() }
    }

    pub(super) fn received(&mut self, end: u64, first: Timestamp) {
        self.batches.push_back((end, first));
    }

    pub(super) fn queued(&mut self, end: u64) {
        self.queued = self.queued.max(end);
    }

    /// The committed offset, and the time of the oldest batch after it. `first_pending` is the Kafka offset of the first queued
    /// record that is not committed.
    pub(super) fn committed(&mut self, first_pending: Option<u64>) -> (u64, Option<Timestamp>) {
        let committed = first_pending.unwrap_or(self.queued);
        while self.batches.pop_front_if(|(end, _)| *end <= committed).is_some() {}
        (committed, self.batches.front().map(|(_, time)| *time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_ends_when_records_are_committed_and_markers_passed() {
        let mut progress = Progress::new(10);
        progress.received(20, Timestamp(1));
        assert_eq!(progress.committed(None), (10, Some(Timestamp(1))));
        progress.received(30, Timestamp(2));
        progress.queued(31);
        assert_eq!(progress.committed(Some(20)), (20, Some(Timestamp(2))));
        assert_eq!(progress.committed(None), (31, None));
    }
}
