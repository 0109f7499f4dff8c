//! The kind `backup`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Spec, SpecError,
    connection::{ConnectionSpec, Serves},
    connector_check::{expect, is_text},
    map::Checked,
};
use embergrid_base::{
    row::duration,
    types::{Result, Timestamp, check_name},
};

/// The most complete backups that a schedule keeps.
const MAX_KEPT: u32 = 1_000;
const DAY_MS: i64 = 86_400_000;

/// A schedule by which the cluster backs itself up. The first backup is taken at once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupSpec {
    /// A connection with `serves = "backups"`.
    pub connection: String,
    /// The directory in that connection which gets a subdirectory for each backup. By default it has the name of this resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The interval, from `1s` to `365d`. Backups begin at its multiples in UTC: with `6h` at 00:00, 06:00 and so on.
    pub every: String,
    /// A time of day in UTC, as `02:30`, from which the intervals count instead of midnight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// The number of complete backups to keep, from 1 to 1,000. Older ones are deleted when a new one is complete.
    pub keep: u32,
    /// Whether no backup is taken. A restore sets it, so that a copy of a cluster does not write among the backups of the original.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
}

impl Spec for BackupSpec {
    const KIND: &'static str = "backup";
    type Status = BackupStatus;
}

/// The results of a schedule. Times are in RFC 3339.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupStatus {
    /// The name of the node that takes the backups; null if none can.
    pub node: Option<String>,
    /// The location of the last complete backup, as `embergrid restore` takes it.
    pub last: Option<String>,
    /// The time at which that backup began: it has every earlier write.
    pub last_at: Option<String>,
    /// The seconds since then.
    pub age_s: Option<u64>,
    /// The size of the last complete backup.
    pub bytes: Option<u64>,
    /// The time at which the next one is due, which is in the past while it runs or fails; null if the schedule is paused.
    pub next_at: Option<String>,
    /// The error of the last attempt, if that has failed. It is tried again.
    pub error: Option<String>,
}

/// The times at which backups are due: all that are a multiple of an interval after an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cadence {
    /// The interval in milliseconds.
    pub every_ms: i64,
    /// The offset from the Unix epoch, in milliseconds.
    pub offset_ms: i64,
}

impl Cadence {
    /// The first of its times after `time`.
    pub fn next_after(self, time: Timestamp) -> Timestamp {
        let since_last_ms = time.0.saturating_sub(self.offset_ms).rem_euclid(self.every_ms.max(1));
        Timestamp(time.0.saturating_add(self.every_ms - since_last_ms))
    }
}

impl BackupSpec {
    /// Checks everything that does not depend on the connection, and returns the times of the backups.
    pub fn check(&self) -> Checked<Cadence> {
        check_name("connection", &self.connection).map_err(SpecError::at("connection"))?;
        let is_name = |name: &str| {
            name.starts_with(|first: char| first.is_ascii_alphanumeric())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.=".contains(&byte))
        };
        let is_directory = |path: &str| is_text(path) && path.trim_end_matches('/').split('/').all(is_name);
        let expected = "a relative directory such as `prod/nightly`, whose names have letters, digits, `-`, `_`, `.` and `=`";
        expect("path", self.path.as_deref().is_none_or(is_directory), expected)?;
        expect("keep", (1..=MAX_KEPT).contains(&self.keep), "1 to 1,000 backups")?;
        let every_ms = duration::parse(&self.every, 365).map_err(SpecError::at("every"))?;
        expect("every", every_ms >= 1_000, "at least `1s`")?;
        let offset_ms = self.at.as_deref().map_or(Some(0), time_of_day_ms);
        expect("at", offset_ms.is_some(), "a time of day in UTC, such as `02:30`")?;
        let recurs_daily = DAY_MS % every_ms == 0 || every_ms % DAY_MS == 0;
        expect(
            "every",
            self.at.is_none() || recurs_daily,
            "whole days, or an interval that divides a day, because `at` is given",
        )?;
        Ok(Cadence { every_ms, offset_ms: offset_ms.unwrap_or(0) })
    }

    /// The directory of the schedule of this name, relative to its connection.
    pub fn directory<'a>(&'a self, name: &'a str) -> &'a str {
        self.path.as_deref().map_or(name, |path| path.trim_end_matches('/'))
    }

    /// Checks that the connection of the schedule of this name takes backups in its directory.
    ///
    /// # Errors
    /// `invalid` if it does not.
    pub fn check_against(&self, name: &str, connection: &ConnectionSpec) -> Result<()> {
        connection.check_scope(Serves::Backups, self.directory(name))
    }
}

/// Parses `HH:MM`.
fn time_of_day_ms(text: &str) -> Option<i64> {
    let time = Timestamp::from_rfc3339(&format!("1970-01-01T{text}:00Z"))?;
    (text.len() == 5 && time.0 < DAY_MS).then_some(time.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use embergrid_base::types::Error;

    fn cadence(every: &str, at: Option<&str>) -> Result<Cadence> {
        let (connection, every, at) = ("c".into(), every.into(), at.map(Into::into));
        BackupSpec { connection, path: None, every, at, keep: 1, paused: false }.check().map_err(Error::from)
    }

    #[test]
    fn backups_are_due_at_the_multiples_of_the_interval_after_the_time_of_day() {
        for (every, at, last, next) in [
            ("6h", None, "2025-03-01T07:10:00Z", "2025-03-01T12:00:00Z"),
            ("6h", None, "2025-03-01T12:00:00Z", "2025-03-01T18:00:00Z"),
            ("1d", Some("02:30"), "2025-03-01T02:29:59Z", "2025-03-01T02:30:00Z"),
            ("1d", Some("02:30"), "2025-03-01T02:30:01Z", "2025-03-02T02:30:00Z"),
            ("12h", Some("23:00"), "2025-03-01T00:00:00Z", "2025-03-01T11:00:00Z"),
        ] {
            let last = Timestamp::from_rfc3339(last).unwrap();
            assert_eq!(cadence(every, at).unwrap().next_after(last).to_string(), next);
        }
    }

    #[test]
    fn a_schedule_that_cannot_be_kept_is_refused() {
        for (every, at) in
            [("0", None), ("daily", None), ("7h", Some("02:30")), ("1d", Some("24:00")), ("1d", Some("2:30"))]
        {
            assert!(cadence(every, at).is_err(), "{every} {at:?}");
        }
    }
}
