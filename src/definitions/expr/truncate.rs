//! Units of the calendar, for two SQL functions: `DATE_TRUNC` rounds a timestamp down to a unit, and
//! `DATE_DIFF` counts the units between two.

use embergrid_types::Timestamp;
use jiff::{
    civil::Date,
    tz::{Offset, TimeZone},
};

use super::{
    calendar::{CYCLE_MS, DAY_MS, civil, in_range, to_instant, to_reading},
    eval::Fault,
};

/// A unit of the calendar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    /// A unit of this many milliseconds, which divide a day: a second, a minute, an hour or a day.
    Millis(i32),
    /// A week, which begins on Monday.
    Week,
    /// A unit of this many months, which divide a year: a month, a quarter or a year.
    Months(i8),
}

impl Unit {
    /// The unit with this name, in the singular or the plural.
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

    /// The start of the unit that contains `time`, in UTC; `None` on overflow.
    pub(super) fn truncate(self, time: Timestamp) -> Option<Timestamp> {
        let since_start = match self {
            Unit::Millis(length) => time.0.rem_euclid(length.into()),
            // 1970 began on a Thursday, three days after a Monday.
            Unit::Week => time.0.checked_add(3 * DAY_MS)?.rem_euclid(7 * DAY_MS),
            Unit::Months(months) => {
                // The calendar repeats after a cycle of 400 years. So any time can be moved into the cycle
                // that begins in 1970, which is within the range of jiff.
                let instant = jiff::Timestamp::from_millisecond(time.0.rem_euclid(CYCLE_MS)).ok()?;
                let date = Offset::UTC.to_datetime(instant).date();
                let first_month = date.month() - (date.month() - 1) % months;
                let first_day = Date::new(date.year(), first_month, 1).ok()?;
                i64::from(date.day_of_year() - first_day.day_of_year()) * DAY_MS + time.0.rem_euclid(DAY_MS)
            }
        };
        time.0.checked_sub(since_start).map(Timestamp)
    }

    /// The instant at which the unit that contains `instant` began, by the clocks of a zone.
    pub(super) fn truncate_in(self, zone: &TimeZone, instant: Timestamp) -> Result<Timestamp, Fault> {
        // The reading is the time that the zone's clocks show, held as if it were UTC.
        let reading = to_reading(instant, zone)?;
        let start = self.truncate(reading).ok_or(Fault::Overflow)?;

        match self {
            // A unit below a day keeps the offset of `instant`. When clocks go back and show 02:00 twice, the
            // two hours thus stay apart.
            Unit::Millis(length) if i64::from(length) < DAY_MS => {
                let since_start = reading.0 - start.0;
                in_range(Timestamp(instant.0 - since_start))
            }
            _ => to_instant(start, zone),
        }
    }

    /// The number of units that begin after `start` and up to `end`: from 23:59 to 00:01 it is one day. Weeks
    /// are the exception. As in DuckDB, they are counted as seven such days.
    pub(super) fn difference(self, start: Timestamp, end: Timestamp) -> Result<i64, Fault> {
        let difference = self.ordinal(end)? - self.ordinal(start)?;
        Ok(if self == Unit::Week { difference / 7 } else { difference })
    }

    /// The running number of the unit that contains `time`. For a week it is that of the day.
    fn ordinal(self, time: Timestamp) -> Result<i64, Fault> {
        Ok(match self {
            Unit::Millis(length) => time.0.div_euclid(length.into()),
            Unit::Week => time.0.div_euclid(DAY_MS),
            Unit::Months(months) => {
                let date = civil(time)?;
                (12 * i64::from(date.year()) + i64::from(date.month()) - 1) / i64::from(months)
            }
        })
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
