//! Time as the pure rooms see it: an argument.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use super::Error;

/// What the clocks said when an input was handed over.
///
/// `mono_us` measures durations (leases, deadlines) and never goes back within one incarnation; `wall` is the
/// time of day, used for nothing but partition time and what users are shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Microseconds since the process started, on a clock that counts suspend.
    pub mono_us: u64,
    /// Time of day. Partitions get cluster time here, which may be [`Timestamp::UNKNOWN`].
    pub wall: Timestamp,
}

/// Milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// The time of a node whose clock no other has confirmed. It is before every other, so nothing expires by it.
    pub const UNKNOWN: Timestamp = Timestamp(i64::MIN);

    /// This time, or the refusal of whatever needs it.
    pub fn known(self) -> Result<Self, Error> {
        if self != Timestamp::UNKNOWN {
            return Ok(self);
        }
        Err(Error::unavailable("the node does not know the time, because no other clock confirms its own")
            .hint("retry in a moment; `embergrid cluster status` tells what to do if it lasts"))
    }

    /// Reads RFC 3339, to the millisecond.
    pub fn from_rfc3339(text: &str) -> Option<Self> {
        text.parse::<jiff::Timestamp>().ok().map(|at| Timestamp(at.as_millisecond()))
    }
}

impl FromStr for Timestamp {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Timestamp::from_rfc3339(text).ok_or("write a time with its zone, such as 2026-01-31T12:00:00Z")
    }
}

/// RFC 3339 in UTC; the bare number of milliseconds where the calendar ends (years -9999 to 9999).
impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match jiff::Timestamp::from_millisecond(self.0) {
            Ok(at) => at.fmt(f),
            Err(_) => self.0.fmt(f),
        }
    }
}

/// Milliseconds in the largest unit that fits, for messages: `2.5 h`.
pub fn rough_duration(ms: u64) -> String {
    let units = [("days", 86_400_000), ("h", 3_600_000), ("min", 60_000)];
    let (unit, unit_ms) = units.into_iter().find(|(_, unit_ms)| ms >= *unit_ms).unwrap_or(("s", 1_000));
    format!("{:.1} {unit}", ms as f64 / unit_ms as f64)
}
