//! Timer coalescing: the periodic tasks of a process share one beat, and so their wake-ups and packets.

use std::{
    sync::LazyLock,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// The time between two beats.
pub const BEAT: Duration = Duration::from_millis(50);

/// The instant from which beats are counted. It falls on a whole millisecond of the wall clock.
///
/// A node's monotonic clock starts on a beat, so it begins each millisecond together with the wall clock. The
/// nodes then agree on the microseconds of cluster time (their common time of day) as closely as their wall
/// clocks do.
#[expect(clippy::disallowed_methods, reason = "the node's clock starts on a beat")]
static FIRST_BEAT: LazyLock<Instant> = LazyLock::new(|| {
    let now = Instant::now();
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    now - Duration::from_nanos(u64::from(wall.subsec_nanos() % 1_000_000))
});

/// The time since the last beat.
pub fn since_beat() -> Duration {
    last_beat().elapsed()
}

/// An interval that ticks at once, and from then on with the beat. `period` is a multiple of [`BEAT`]. Missed
/// ticks are skipped.
pub fn on_beat(period: Duration) -> Interval {
    let mut ticks = interval_at(last_beat(), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

fn last_beat() -> Instant {
    let first = *FIRST_BEAT;
    let now = Instant::now();
    now - Duration::from_nanos(((now - first).as_nanos() % BEAT.as_nanos()) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn intervals_are_in_phase_whenever_they_start_or_stall() {
        let first = on_beat(BEAT).tick().await;
        tokio::time::sleep(BEAT / 3).await;
        let mut later = on_beat(BEAT);
        tokio::time::sleep(BEAT).await;
        for _ in 0..2 {
            assert_eq!((later.tick().await - first).as_nanos() % BEAT.as_nanos(), 0);
        }
    }
}
