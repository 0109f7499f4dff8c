//! Timestamps and clock readings. The state machines read no clock: they receive a [`Now`] with each input,
//! so the simulator can control their time.

use std::{fmt, str::FromStr};

use jiff::{SignedDuration, civil::DateTime, fmt::temporal::Pieces};
use serde::{Deserialize, Serialize};

use super::Error;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// The clock readings at which an input is handled.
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

impl Now {
    /// Cluster time in microseconds since the Unix epoch; none while it is unknown.
    ///
    /// Cluster time, the time of day that most nodes agree on, is the monotonic clock plus whole
    /// milliseconds. So the microseconds that `wall` lacks are the last three digits of `mono_us`.
    #[inline]
    pub fn cluster_us(self) -> Option<i64> {
        if self.wall == Timestamp::UNKNOWN {
            return None;
        }
        Some(self.wall.as_micros().saturating_add_unsigned(self.mono_us % 1_000))
    }
}

/// Milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
// The name tells the serializer of rows that this number has a unit.
#[serde(rename = "embergrid::Timestamp")]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// The time of a node whose clock no other has confirmed. It is before every other, so nothing expires by
    /// it.
    pub const UNKNOWN: Timestamp = Timestamp(i64::MIN);

    /// The last millisecond of the year 9999.
    pub const LATEST: Timestamp = Timestamp(253_402_300_799_999);
    /// The first millisecond of the year 1.
    pub const EARLIEST: Timestamp = Timestamp(-62_135_596_800_000);

    /// Whether it lies in the years 1 to 9999.
    pub fn is_in_range(self) -> bool {
        (Timestamp::EARLIEST..=Timestamp::LATEST).contains(&self)
    }

    /// The microseconds since the Unix epoch.
    #[inline]
    pub fn as_micros(self) -> i64 {
        self.0.saturating_mul(1_000)
    }

    /// This time, or an error if it is unknown.
    pub fn known(self) -> Result<Self, Error> {
        if self != Timestamp::UNKNOWN {
            return Ok(self);
        }
        Err(Error::unavailable("the node does not know the time, because no other clock confirms its own")
            .hint("retry in a moment; if the error persists, `embergrid cluster status` says what to do"))
    }

    /// Reads RFC 3339, to the millisecond.
    pub fn from_rfc3339(text: &str) -> Option<Self> {
        // Not through `jiff::Timestamp`, which ends before 9999-12-31, the usual "valid for ever".
        let pieces = Pieces::parse(text).ok()?;
        let local = pieces.date().to_datetime(pieces.time()?).duration_since(EPOCH);
        let utc = local - SignedDuration::from_secs(pieces.to_numeric_offset()?.seconds().into());
        Some(Timestamp(utc.as_secs() * 1_000 + i64::from(utc.subsec_nanos().div_euclid(1_000_000))))
    }

    /// Reads RFC 3339, or a date alone as its midnight in UTC.
    ///
    /// # Errors
    /// Says how a time is written.
    pub fn from_time_or_date(text: &str) -> Result<Self, &'static str> {
        let is_date = text.len() == "2024-01-31".len();
        if is_date { format!("{text}T00:00:00Z").parse() } else { text.parse() }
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
        match EPOCH.checked_add(SignedDuration::from_millis(self.0)) {
            Ok(utc) => write!(f, "{utc}Z"),
            Err(_) => self.0.fmt(f),
        }
    }
}

/// Parses a date, or a date with a time of day, that has no offset from UTC. Returns `None` for anything
/// else.
pub fn local_time(text: &str) -> Option<DateTime> {
    let text = text.trim();

    // The parser would also accept times with an offset, and numbers such as 20240301. The first 11 bytes are
    // the date and its separator, whose hyphens are not the sign of an offset.
    let has_offset = text.get(11..).is_some_and(|time| time.contains(['Z', 'z', '+', '-']));
    if has_offset || text.get(4..5) != Some("-") { None } else { text.parse().ok() }
}

/// Milliseconds in the largest unit that fits, for messages: `2.5 h`.
pub fn rough_duration(ms: u64) -> String {
    let units = [("days", 86_400_000), ("h", 3_600_000), ("min", 60_000)];
    let (unit, unit_ms) = units.into_iter().find(|(_, unit_ms)| ms >= *unit_ms).unwrap_or(("s", 1_000));
    format!("{:.1} {unit}", ms as f64 / unit_ms as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rfc_3339_covers_the_whole_calendar() {
        for (text, at) in [
            ("0001-01-01T00:00:00Z", Timestamp::EARLIEST),
            ("1969-12-31T23:59:59.75Z", Timestamp(-250)),
            ("9999-12-31T23:59:59.999Z", Timestamp::LATEST),
        ] {
            assert_eq!((text.parse(), at.to_string()), (Ok(at), text.to_owned()));
        }
        assert_eq!("9999-12-31 23:59:59.9999999+00".parse(), Ok(Timestamp::LATEST));
        assert_eq!(Timestamp::UNKNOWN.to_string(), i64::MIN.to_string());
        assert_eq!(["2024-03-01", "2024-03-01T12:00:00"].map(Timestamp::from_rfc3339), [None; 2]);
    }
}
