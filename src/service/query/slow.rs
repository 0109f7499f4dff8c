//! The slow query log. Only the time that a query works counts, so a client that reads slowly does not make
//! its query slow.

use std::time::Duration;

use super::running::Running;

/// Measures the time that a query works, without the time that its rows wait for the client. `now` is the
/// query's age.
#[derive(Debug)]
pub(super) struct Stopwatch {
    /// The time before the last pause.
    worked: Duration,
    /// `None` during a pause.
    since: Option<Duration>,
}

impl Stopwatch {
    pub(super) fn start() -> Self {
        Stopwatch { worked: Duration::ZERO, since: Some(Duration::ZERO) }
    }

    pub(super) fn resume(&mut self, now: Duration) {
        self.since.get_or_insert(now);
    }

    /// Pauses, and returns the time so far.
    pub(super) fn pause(&mut self, now: Duration) -> Duration {
        self.worked += self.since.take().map_or(Duration::ZERO, |since| now - since);
        self.worked
    }
}

/// Logs a query that has ended, if it has worked for `threshold_ms` or longer. A threshold of 0 logs none.
pub(super) fn log_if_slow(running: &Running, worked: Duration, threshold_ms: u32) {
    if threshold_ms == 0 || worked < Duration::from_millis(threshold_ms.into()) {
        return;
    }

    let query = running.describe();
    tracing::warn!(
        query = %query.query,
        user = query.user,
        map = %query.map,
        kind = %query.kind,
        work_ms = worked.as_millis() as u64,
        total_ms = (query.seconds * 1e3) as u64,
        partitions_done = query.partitions_done,
        partitions = query.partitions,
        text = query.text,
        "slow query"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pauses_of_a_reader_do_not_count() {
        let at = Duration::from_secs;
        let mut stopwatch = Stopwatch::start();
        stopwatch.resume(at(1));
        assert_eq!(stopwatch.pause(at(2)).as_secs(), 2);
        stopwatch.resume(at(60));
        assert_eq!(stopwatch.pause(at(61)).as_secs(), 3);
        assert_eq!(stopwatch.pause(at(600)).as_secs(), 3);
    }
}
