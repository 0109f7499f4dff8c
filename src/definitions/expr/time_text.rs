//! Parsing dates and times.

use embergrid_types::Timestamp;
use jiff::{fmt::temporal::Pieces, tz::TimeZone};

use super::{
    calendar::{self, DAY_MS, EPOCH},
    eval::Fault,
    value::Type,
};

const MALFORMED: Fault = Fault::Cast("a timestamp");
/// The longest text: enough for nanoseconds and the name of any zone.
const MAX_BYTES: usize = 80;

/// Reads a date with an optional time, and an offset or a zone, to the millisecond. The default zone is UTC.
pub(super) fn parse_time(text: &str, to: Type) -> Result<Timestamp, Fault> {
    let text = Some(text.trim()).filter(|text| text.len() <= MAX_BYTES).ok_or(MALFORMED)?;
    let (text, zone) = split_zone(text);
    let (iso, days) = iso_8601(text);
    let is_plain =
        |pieces: &Pieces<'_>| iso.get(4..5) == Some("-") && pieces.time_zone_annotation().is_none();
    let pieces = Pieces::parse(&iso).ok().filter(is_plain).ok_or(MALFORMED)?;
    let nanos = pieces.date().to_datetime(pieces.time().unwrap_or_default()).duration_since(EPOCH).as_nanos();
    let millis = nanos.div_euclid(1_000_000) as i64;
    let reading = Timestamp(millis + days * DAY_MS);
    let at = match (pieces.to_numeric_offset(), zone) {
        (Some(_), Some(_)) => return Err(MALFORMED),
        _ if to == Type::Date => Timestamp(millis - millis.rem_euclid(DAY_MS)),
        (Some(offset), None) => Timestamp(reading.0 - i64::from(offset.seconds()) * 1_000),
        (None, Some(zone)) => calendar::at_time_zone(reading, &zone, true).map_err(|_| MALFORMED)?,
        (None, None) => reading,
    };
    // PostgreSQL and DuckDB drop the offset, which silently changes the instant.
    if to == Type::Local && at != reading {
        return Err(Fault::Argument(&("a TIMESTAMP has an offset from UTC", "write TIMESTAMPTZ")));
    }
    calendar::in_range(at).map_err(|_| MALFORMED)
}

/// Splits off a final `UTC`, `GMT` or IANA name. Other abbreviations are ambiguous.
fn split_zone(text: &str) -> (&str, Option<TimeZone>) {
    match text.rsplit_once(' ') {
        Some((rest, name)) if name.eq_ignore_ascii_case("UTC") || name.eq_ignore_ascii_case("GMT") => {
            (rest, Some(TimeZone::UTC))
        }
        Some((rest, name))
            if name.contains('/')
                && let Some(zone) = calendar::zone(name) =>
        {
            (rest, Some(zone))
        }
        _ => (text, None),
    }
}

/// Rewrites the spellings that SQL also accepts: slashes, single digits, more spaces, and `24:00`. Returns
/// the text and the days to add to it.
fn iso_8601(text: &str) -> (String, i64) {
    let (date, time) = text.split_once([' ', 'T', 't']).unwrap_or((text, ""));
    let (clock, offset) = time.split_at(time.find(['+', '-', 'Z', 'z']).unwrap_or(time.len()));
    let (clock, days) = match clock.trim() {
        "24:00" | "24:00:00" => ("00:00", 1),
        clock if clock.trim_end_matches('0') == "24:00:00." => ("00:00", 1),
        clock => (clock, 0),
    };
    let mut iso = String::with_capacity(MAX_BYTES);
    push_fields(&mut iso, date.split(['-', '/']), '-');
    if !time.is_empty() {
        iso.push('T');
        push_fields(&mut iso, clock.split(':'), ':');
        iso.push_str(offset);
    }
    (iso, days)
}

/// Joins fields, and pads those of one digit with a zero.
fn push_fields<'t>(out: &mut String, fields: impl Iterator<Item = &'t str>, separator: char) {
    for (at, field) in fields.enumerate() {
        if at > 0 {
            out.push(separator);
        }
        if field.bytes().take_while(u8::is_ascii_digit).count() == 1 {
            out.push('0');
        }
        out.push_str(field);
    }
}
