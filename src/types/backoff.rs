//! Exponential backoff.

use std::time::Duration;

/// Exponential backoff with jitter: the range of the delay doubles with each failure in a row, up to a limit,
/// and the delay is drawn from the upper half of the range, so that callers which failed together do not
/// retry together.
///
/// It neither sleeps nor generates random numbers: the caller passes 64 random bits for each delay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    /// The first delay is at most `first`, and none is longer than `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Backoff { first, max, failures: 0 }
    }

    /// The delay after one more failure.
    pub fn next_delay(&mut self, random: u64) -> Duration {
        let delay = self.delay_after(self.failures, random);
        self.failures = self.failures.saturating_add(1);
        delay
    }

    /// Starts again from the first delay, after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// The delay after `failures` earlier retries, for callers that keep the count themselves.
    pub fn delay_after(&self, failures: u32, random: u64) -> Duration {
        let range = self.first.saturating_mul(1 << failures.min(31)).min(self.max);
        let half = range / 2;
        range - half.mul_f64(random as f64 / u64::MAX as f64)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FIRST: Duration = Duration::from_millis(50);
    const MAX: Duration = Duration::from_secs(1);

    #[test]
    fn the_range_doubles_up_to_the_limit_and_resets_after_a_success() {
        let mut backoff = Backoff::new(FIRST, MAX);
        for range_ms in [50, 100, 200, 400, 800, 1_000, 1_000] {
            assert_eq!(backoff.clone().next_delay(0), Duration::from_millis(range_ms));
            assert_eq!(backoff.next_delay(u64::MAX), Duration::from_millis(range_ms / 2));
        }
        backoff.reset();
        assert_eq!(backoff.next_delay(0), FIRST);
    }

    proptest! {
        #[test]
        fn a_delay_lies_in_the_upper_half_of_its_range(failures: u32, random: u64) {
            let backoff = Backoff::new(FIRST, MAX);
            let range = backoff.delay_after(failures, 0);
            let delay = backoff.delay_after(failures, random);
            prop_assert!(FIRST <= range && range <= MAX);
            prop_assert!(range / 2 <= delay && delay <= range);
        }

        #[test]
        fn no_duration_is_too_long(first: u64, max: u64, failures: u32, random: u64) {
            let backoff = Backoff::new(Duration::from_secs(first), Duration::from_secs(max));
            prop_assert!(backoff.delay_after(failures, random) <= Duration::from_secs(max));
        }
    }
}
