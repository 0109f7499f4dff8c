//! The one place that reads the machine's clocks. The state machines get the time as an argument instead,
//! which lets the simulator control it.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::time::Duration;

use embergrid_types::{Now, Timestamp};
use rustix::time::{ClockId, clock_gettime};

/// Reads the machine's clocks. Durations come from `CLOCK_BOOTTIME`, which counts the time that a machine or
/// container was suspended: a lease must not survive a suspend (protocol rule 15).
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start_us: u64,
}

impl Clock {
    /// A clock whose durations count from now.
    pub fn start() -> Self {
        Clock { start_us: boottime_us() }
    }

    /// A clock whose durations count from the last beat, the common tick of the periodic timers. Deadlines at
    /// multiples of [`embergrid_net::BEAT`] then coincide with a beat.
    pub(super) fn start_on_beat() -> Self {
        Clock { start_us: boottime_us().saturating_sub(embergrid_net::since_beat().as_micros() as u64) }
    }

    /// Microseconds since the start.
    pub fn mono_us(&self) -> u64 {
        boottime_us().saturating_sub(self.start_us)
    }

    /// The start of this clock in microseconds since the Unix epoch, as the machine's wall clock has it now.
    pub fn start_unix_us(&self) -> u64 {
        let wall = clock_gettime(ClockId::Realtime);
        let wall_us = u64::try_from(wall.tv_sec * 1_000_000 + wall.tv_nsec / 1_000).unwrap_or_default();
        wall_us.saturating_sub(self.mono_us())
    }

    /// Sleeps until [`Clock::mono_us`] reaches `due_us`.
    pub async fn sleep_until(&self, due_us: u64) {
        tokio::time::sleep(Duration::from_micros(due_us.saturating_sub(self.mono_us()))).await;
    }

    /// Reads the monotonic clock and the wall clock. Instead of the latter, rows use *cluster time*, on which
    /// most nodes' clocks agree (protocol rule 55).
    pub fn now(&self) -> Now {
        let wall = clock_gettime(ClockId::Realtime);
        let mono_us = self.mono_us();

        // Cluster time follows the difference between the clocks in whole milliseconds. If each clock were
        // rounded on its own, that difference would flip between two values, and cluster time would step back
        // and forth.
        let wall_us = wall.tv_sec * 1_000_000 + wall.tv_nsec / 1_000;
        let offset_ms = (wall_us.saturating_sub_unsigned(mono_us) + 500).div_euclid(1_000);
        Now { mono_us, wall: Timestamp(offset_ms.saturating_add_unsigned(mono_us / 1_000)) }
    }
}

#[cfg(target_os = "linux")]
const DURATIONS: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const DURATIONS: ClockId = ClockId::Monotonic;

fn boottime_us() -> u64 {
    let time = clock_gettime(DURATIONS);
    // Never negative: the kernel counts both from boot.
    time.tv_sec.unsigned_abs() * 1_000_000 + time.tv_nsec.unsigned_abs() / 1_000
}

/// The CPU time that the calling thread has used. Unlike the other clocks, it costs a system call.
pub(super) fn thread_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::from_secs(time.tv_sec.unsigned_abs()) + Duration::from_nanos(time.tv_nsec.unsigned_abs())
}
