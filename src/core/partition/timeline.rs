//! The time that a write spends in each stage, for metrics, the slow write log and traces.
//!
//! A [`Timeline`] travels with its operation, and then with the reply. The write is always in exactly one
//! stage, so the code only says which wait begins: when the operation is parked, when its entry is appended,
//! logged and committed, and when its reply leaves the worker. No decision depends on a timeline.
//!
//! It reads no clock. All inputs of a tick get the same time, so computation within a tick counts towards
//! the next stage in which the write waits. The worker's driver reads the clock again after the two steps
//! that can take long, running a model and writing the log, so that these count towards their own stages.

use embergrid_api::report::slow_writes::WriteStage;

/// The stages that a write has passed, and the one that it is in. A new one is in [`WriteStage::Queue`].
///
/// Every reply carries one, so times are kept modulo 2^32 microseconds, which is 71 minutes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    /// The time in each stage that has ended. That of the queue is meaningless, because the partition does
    /// not know when the write arrived at the node.
    spent_us: [u32; WriteStage::ALL.len()],
    stage: WriteStage,
    /// The time at which the present stage began.
    since_us: u32,
}

impl Timeline {
    /// Ends the present stage, and begins `stage`. The times of a stage that is entered twice add up.
    #[inline]
    pub fn enter(&mut self, stage: WriteStage, now_us: u64) {
        let now_us = now_us as u32;
        let spent_us = &mut self.spent_us[self.stage as usize];
        *spent_us = spent_us.wrapping_add(now_us.wrapping_sub(self.since_us));

        self.stage = stage;
        self.since_us = now_us;
    }

    /// The microseconds in each stage that took any time, for a write that arrived at `arrived_us` and was
    /// answered at `answered_us`.
    pub fn finish(mut self, arrived_us: u64, answered_us: u64) -> impl Iterator<Item = (WriteStage, u64)> {
        self.enter(WriteStage::Reply, answered_us);
        let mut spent_us = self.spent_us.map(u64::from);

        // The queue, which is the first stage, gets all the time that no other stage accounts for.
        let later_us: u64 = spent_us[1..].iter().sum();
        spent_us[0] = answered_us.saturating_sub(arrived_us).saturating_sub(later_us);

        WriteStage::ALL.into_iter().zip(spent_us).filter(|(_, spent_us)| *spent_us > 0)
    }
}

#[cfg(test)]
mod tests {
    use embergrid_api::report::slow_writes::WriteStage::*;

    use super::*;

    #[test]
    fn the_stages_add_up_to_the_total_even_when_the_short_clock_wraps() {
        for arrived_us in [1_000, u64::from(u32::MAX) - 20, 1 << 40] {
            let mut timeline = Timeline::default();
            for (stage, after_us) in [(Score, 5), (Order, 15), (Score, 45), (Disk, 50), (Reply, 50)] {
                timeline.enter(stage, arrived_us + after_us);
            }

            let stages = Vec::from_iter(timeline.finish(arrived_us, arrived_us + 52));
            assert_eq!(stages, [(Queue, 5), (Score, 15), (Order, 30), (Reply, 2)]);
        }
    }

    #[test]
    fn a_write_that_never_started_has_spent_all_its_time_in_the_queue() {
        assert_eq!(Vec::from_iter(Timeline::default().finish(700, 1_000)), [(Queue, 300)]);
    }
}
