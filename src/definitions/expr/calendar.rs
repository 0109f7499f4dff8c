//! Dates in expressions: `EXTRACT` in UTC or a time zone.

use jiff::tz::{TimeZone, TimeZoneDatabase};
use sqlparser::ast::DateTimeField;

use super::value::{Type, Value};
use embergrid_base::types::{Error, Result, Timestamp};

/// The Gregorian calendar repeats after 400 years, weekdays included.
const CYCLE_YEARS: i64 = 400;
pub(super) const CYCLE_MS: i64 = 146_097 * 86_400_000;

/// The time zone of an IANA name, as `Europe/Paris`.
pub(super) fn zone(name: &str) -> Result<TimeZone> {
    TimeZoneDatabase::bundled().get(name).map_err(|_| {
        Error::invalid(format!("there is no time zone `{}`", name.escape_debug()))
            .hint("zones have their IANA names, as 'Europe/Paris'")
    })
}

/// A part of a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Year,
    Quarter,
    Month,
    Week,
    Day,
    Hour,
    Minute,
    Second,
    Millisecond,
    /// 0 is Sunday.
    DayOfWeek,
    /// 1 is Monday, 7 is Sunday.
    IsoDayOfWeek,
    DayOfYear,
    /// Seconds since 1970 with a fraction.
    Epoch,
}

impl Field {
    pub(super) fn of(field: &DateTimeField) -> Option<Field> {
        Some(match field {
            DateTimeField::Year | DateTimeField::Years => Field::Year,
            DateTimeField::Quarter => Field::Quarter,
            DateTimeField::Month | DateTimeField::Months => Field::Month,
            DateTimeField::Week(None) | DateTimeField::IsoWeek => Field::Week,
            DateTimeField::Day | DateTimeField::Days => Field::Day,
            DateTimeField::Hour | DateTimeField::Hours => Field::Hour,
            DateTimeField::Minute | DateTimeField::Minutes => Field::Minute,
            DateTimeField::Second | DateTimeField::Seconds => Field::Second,
            DateTimeField::Millisecond | DateTimeField::Milliseconds => Field::Millisecond,
            DateTimeField::Dow | DateTimeField::DayOfWeek => Field::DayOfWeek,
            DateTimeField::Isodow => Field::IsoDayOfWeek,
            DateTimeField::Doy | DateTimeField::DayOfYear => Field::DayOfYear,
            DateTimeField::Epoch => Field::Epoch,
            _ => return None,
        })
    }

    pub(super) fn value_type(self) -> Type {
        if self == Field::Epoch { Type::Float } else { Type::Int }
    }

    /// The part of `at` as clocks in `zone` show it; null where the calendar ends (years -9999 to 9999).
    pub(super) fn extract(self, at: Timestamp, zone: &TimeZone) -> Value<'static> {
        if self == Field::Epoch {
            return Value::Float(at.0 as f64 / 1000.0);
        }
        // The instants of jiff end on 9999-12-30.
        let cycles = i64::from(at.is_in_range() && at.0 >= jiff::Timestamp::MAX.as_millisecond());
        let Ok(instant) = jiff::Timestamp::from_millisecond(at.0 - cycles * CYCLE_MS) else {
            return Value::Null;
        };
        let civil = zone.to_datetime(instant);
        let date = civil.date();
        Value::Int(match self {
            Field::Year => i64::from(civil.year()) + cycles * CYCLE_YEARS,
            Field::Quarter => (i64::from(civil.month()) - 1) / 3 + 1,
            Field::Month => civil.month().into(),
            Field::Week => date.iso_week_date().week().into(),
            Field::Day => civil.day().into(),
            Field::Hour => civil.hour().into(),
            Field::Minute => civil.minute().into(),
            Field::Second => civil.second().into(),
            Field::Millisecond => i64::from(civil.second()) * 1000 + i64::from(civil.millisecond()),
            Field::DayOfWeek => date.weekday().to_sunday_zero_offset().into(),
            Field::IsoDayOfWeek => date.weekday().to_monday_one_offset().into(),
            Field::DayOfYear => date.day_of_year().into(),
            Field::Epoch => return Value::Null,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_change_with_the_time_zone() {
        let paris = zone("Europe/Paris").unwrap();
        // 00:59 and 01:00 UTC on the last Sunday of March: 01:59 and 03:00 there.
        for (at, hour) in [(1_711_846_740_000, 1), (1_711_846_800_000, 3)] {
            assert_eq!(Field::Hour.extract(Timestamp(at), &paris), Value::Int(hour));
        }
        assert!(zone("Europe/Pariss").unwrap_err().message.contains("there is no time zone"));
    }

    #[test]
    fn extracts_in_utc() {
        // Thursday, 2024-02-29T23:59:58.250Z.
        let at = Timestamp(1_709_251_198_250);
        for (field, expected) in [
            (Field::Year, 2024),
            (Field::Quarter, 1),
            (Field::Month, 2),
            (Field::Week, 9),
            (Field::Day, 29),
            (Field::Hour, 23),
            (Field::Minute, 59),
            (Field::Second, 58),
            (Field::Millisecond, 58_250),
            (Field::DayOfWeek, 4),
            (Field::IsoDayOfWeek, 4),
            (Field::DayOfYear, 60),
        ] {
            assert_eq!(field.extract(at, &TimeZone::UTC), Value::Int(expected), "{field:?}");
        }
        assert_eq!(Field::Epoch.extract(at, &TimeZone::UTC), Value::Float(1_709_251_198.25));
        assert_eq!(Field::Hour.extract(Timestamp(-1), &TimeZone::UTC), Value::Int(23));
        assert_eq!(Field::Year.extract(Timestamp(i64::MAX), &TimeZone::UTC), Value::Null);
    }
}
