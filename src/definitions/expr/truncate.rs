//! `DATE_TRUNC`: rounds a timestamp down to a unit of the calendar, in UTC.

use jiff::{civil::Date, tz::Offset};

use super::calendar::{CYCLE_MS, DAY_MS};
use embergrid_base::types::Timestamp;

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
        Some(match name.to_ascii_lowercase().as_str() {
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

    /// The start of the unit that contains `at`; `None` on overflow.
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
