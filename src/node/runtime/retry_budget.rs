//! Paces the retries of a request after transient errors, such as a primary that has moved: exponential
//! backoff with jitter, up to a deadline. The caller passes the time and the randomness, and does the
//! waiting.

use std::time::Duration;

use embergrid_types::{Backoff, Class, Error, Result};

/// Pauses between the attempts.
const RETRY: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));

/// Exponential backoff up to a deadline, on the node's clock.
#[derive(Clone, Debug)]
pub struct RetryBudget {
    deadline_us: u64,
    backoff: Backoff,
}

impl RetryBudget {
    /// A budget for retries until `deadline_us`.
    pub fn until(deadline_us: u64) -> Self {
        RetryBudget { deadline_us, backoff: RETRY }
    }

    /// The time left.
    pub fn left(&self, now_us: u64) -> Duration {
        Duration::from_micros(self.deadline_us.saturating_sub(now_us))
    }

    /// The pause before the next attempt, drawn with `random`. Once there is no time for another, the error
    /// of the last attempt is final.
    pub fn next_pause(&mut self, error: Error, now_us: u64, random: u64) -> Result<Duration> {
        let pause = self.backoff.next_delay(random);
        if self.left(now_us) <= pause { Err(final_error(error)) } else { Ok(pause) }
    }
}

/// Turns `NotPrimary` into `Unavailable`. The former redirects a node; a client that may ask any node can
/// only retry later.
fn final_error(mut error: Error) -> Error {
    if error.class == Class::NotPrimary {
        error.class = Class::Unavailable;
        error = error.hint(
            "nothing was done: retry in a moment; if the error persists, see `embergrid cluster status`",
        );
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moved() -> Error {
        Error::new(Class::NotPrimary, "moved")
    }

    #[test]
    fn the_last_error_is_final_when_no_attempt_fits_before_the_deadline() {
        let mut budget = RetryBudget::until(1_000_000);
        assert!(budget.next_pause(moved(), 900_000, 0).is_ok());
        assert_eq!(budget.next_pause(moved(), 995_000, 0).unwrap_err().class, Class::Unavailable);
        assert_eq!(budget.left(2_000_000), Duration::ZERO);
    }
}
