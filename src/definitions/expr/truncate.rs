//! Units of the calendar: `DATE_TRUNC` rounds a timestamp down to one, and `DATE_DIFF` counts them.

use embergrid_types::Timestamp;
use jiff::{
    civil::Date,
    tz::{Offset, TimeZone},
};

use super::{
    calendar::{CYCLE_MS, DAY_MS, at_time_zone, civil, in_range},
    eval::Fault,
};

/// A unit of the calendar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    /// A divisor of a day.
    Millis(i32),
    /// It begins on Monday.
    Week,
    /// A divisor of a year.
    Months(i8),
}

impl Unit {
    pub(super) fn named(name: &str) -> Option<Unit> {
        let name = name.to_ascii_lowercase();
        Some(match name.strip_suffix('s').unwrap_or(&name) {
            "second" => Unit::Millis(1_000),
            "minute" => Unit::Millis(60_000),
            "hour" => Unit::Millis(3_600_000),
            "day" => Unit::Millis(86_400_000),
            "week" => Unit::Week,
            "month" => Unit::Months(1),
            "quarter" => Unit::Months(3),
            "year" => Unit::Months(12),
            _ => return None,
        })
    }

    /// The start of the unit that contains `at`, in UTC; `None` on overflow.
    pub(super) fn truncate(self, at: Timestamp) -> Option<Timestamp> {
        let elapsed = match self {
            Unit::Millis(length) => at.0.rem_euclid(length.into()),
            // 1970 began on a Thursday.
            Unit::Week => at.0.checked_add(3 * DAY_MS)?.rem_euclid(7 * DAY_MS),
            Unit::Months(months) => {
                let instant = jiff::Timestamp::from_millisecond(at.0.rem_euclid(CYCLE_MS)).ok()?;
                let date = Offset::UTC.to_datetime(instant).date();
                let first = Date::new(date.year(), date.month() - (date.month() - 1) % months, 1).ok()?;
                i64::from(date.day_of_year() - first.day_of_year()) * DAY_MS + at.0.rem_euclid(DAY_MS)
            }
        };
        at.0.checked_sub(elapsed).map(Timestamp)
    }

    /// The instant at which the unit that contains `at` began in a zone. A unit below a day keeps the offset
    /// of `at`, so that an hour that clocks repeat stays two hours.
    pub(super) fn truncate_in(self, zone: &TimeZone, at: Timestamp) -> Result<Timestamp, Fault> {
        let reading = at_time_zone(at, zone, false)?;
        let start = self.truncate(reading).ok_or(Fault::Overflow)?;
        match self {
            Unit::Millis(length) if i64::from(length) < DAY_MS => {
                in_range(Timestamp(at.0 - (reading.0 - start.0)))
            }
            _ => at_time_zone(start, zone, true),
        }
    }

    /// The number of units that begin after `start` and up to `end`. As in DuckDB, weeks are counted as seven
    /// days.
    pub(super) fn difference(self, start: Timestamp, end: Timestamp) -> Result<i64, Fault> {
        let number = |at: Timestamp| match self {
            Unit::Millis(length) => Ok(at.0.div_euclid(length.into())),
            Unit::Week => Ok(at.0.div_euclid(DAY_MS)),
            Unit::Months(months) => civil(at)
                .map(|at| (12 * i64::from(at.year()) + i64::from(at.month()) - 1) / i64::from(months)),
        };
        Ok((number(end)? - number(start)?) / if self == Unit::Week { 7 } else { 1 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_down_also_before_1970() {
        let time = |text| Timestamp::from_time_or_date(text).unwrap();
        for (unit, start) in [
            ("second", "1968-05-16T13:14:15Z"),
            ("minute", "1968-05-16T13:14:00Z"),
            ("HOUR", "1968-05-16T13:00:00Z"),
            ("day", "1968-05-16"),
            ("week", "1968-05-13"),
            ("month", "1968-05-01"),
            ("quarter", "1968-04-01"),
            ("year", "1968-01-01"),
        ] {
            let unit = Unit::named(unit).unwrap();
            assert_eq!(unit.truncate(time("1968-05-16T13:14:15.161Z")), Some(time(start)));
            assert_eq!(unit.truncate(Timestamp(i64::MIN)), None);
        }
    }
}
