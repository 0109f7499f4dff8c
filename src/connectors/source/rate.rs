//! The rate limit of a source connector, which reads an external system into a map: its setting `max_rate`,
//! in records per second.

/// The credit that an idle source may save up, in microseconds.
const BURST_US: f64 = 100_000.0;

/// Spaces records evenly, by the generic cell rate algorithm.
#[derive(Debug)]
pub(super) struct RateLimit {
    interval_us: f64,
    /// The monotonic time at which the next record is due.
    next_us: f64,
}

impl RateLimit {
    pub(super) fn new(per_second: f64) -> Self {
        RateLimit { interval_us: 1e6 / per_second, next_us: 0.0 }
    }

    /// The number of records that may pass at once: those of 20 ms.
    pub(super) fn step(&self) -> usize {
        ((20_000.0 / self.interval_us) as usize).max(1)
    }

    /// Accounts for records that have passed. Returns the time at which the next ones may follow.
    pub(super) fn spend(&mut self, records: usize, now_us: u64) -> u64 {
        let start_us = self.next_us.max(now_us as f64 - BURST_US);
        self.next_us = start_us + records as f64 * self.interval_us;
        self.next_us as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_source_saves_up_a_tenth_of_a_second() {
        let mut limit = RateLimit::new(1_000.0);
        assert_eq!(limit.step(), 20);
        assert_eq!(limit.spend(100, 60_000_000), 60_000_000);
        assert_eq!(limit.spend(1_000, 60_000_000), 61_000_000);
    }
}
