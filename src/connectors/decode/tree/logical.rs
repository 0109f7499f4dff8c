//! The logical types of Avro, Kafka Connect and Debezium: what a schema says that a number or some bytes stand for.

use super::Datum;
use embergrid_base::{row::Scalar, types::Timestamp};

const DAY_MS: i64 = 86_400_000;
/// Limits of a decimal, whose conversion takes quadratic time. 128 bytes hold 307 digits.
const MAX_DECIMAL_BYTES: usize = 128;
const MAX_SCALE: u64 = 307;

/// The meaning of a value. A unit of time is given as its decimal places of a second: 3, 6 or 9.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Logical {
    /// Big-endian two's complement, with so many decimal places.
    Decimal(i64),
    /// A record of `scale` and `value`.
    VariableDecimal,
    /// Days since 1970.
    Date,
    Timestamp(u32),
    TimeOfDay(u32),
    /// ISO 8601 text, or PostgreSQL's `infinity`.
    IsoTimestamp,
    /// Text such as `2024-02-29Z`.
    IsoDate,
    Uuid,
}

impl Logical {
    /// The type of Avro's `logicalType`, or of Connect's `name`. Values of other types are read as they are stored.
    pub(crate) fn named(name: &str, scale: i64) -> Option<Self> {
        let packages = ["org.apache.kafka.connect.data", "io.debezium.time", "io.debezium.data"];
        Some(match packages.iter().find_map(|package| name.strip_prefix(package)).unwrap_or(name) {
            "decimal" | ".Decimal" => Self::Decimal(scale),
            ".VariableScaleDecimal" => Self::VariableDecimal,
            "date" | ".Date" => Self::Date,
            "timestamp-millis" | "local-timestamp-millis" | ".Timestamp" => Self::Timestamp(3),
            "timestamp-micros" | "local-timestamp-micros" | ".MicroTimestamp" => Self::Timestamp(6),
            "timestamp-nanos" | "local-timestamp-nanos" | ".NanoTimestamp" => Self::Timestamp(9),
            "time-millis" | ".Time" => Self::TimeOfDay(3),
            "time-micros" | ".MicroTime" => Self::TimeOfDay(6),
            ".NanoTime" => Self::TimeOfDay(9),
            ".ZonedTimestamp" | ".IsoTimestamp" => Self::IsoTimestamp,
            ".IsoDate" => Self::IsoDate,
            "uuid" => Self::Uuid,
            _ => return None,
        })
    }

    /// The value that `stored` stands for. As in Avro, a logical type that does not fit the stored type is ignored.
    pub(crate) fn apply(self, stored: Datum<'_>) -> Datum<'_> {
        self.convert(&stored).unwrap_or(stored)
    }

    fn convert(self, stored: &Datum<'_>) -> Option<Datum<'static>> {
        let time = match self {
            Self::Decimal(scale) => return Some(decimal(stored.bytes()?, scale)),
            Self::VariableDecimal => {
                return Some(decimal(stored.member("value")?.bytes()?, stored.member("scale")?.integer()?));
            }
            Self::TimeOfDay(places) => return Some(Datum::TimeOfDay { ticks: stored.integer()?, places }),
            Self::Uuid => {
                let uuid = u128::from_be_bytes(stored.bytes()?.try_into().ok()?);
                return Some(Datum::Str(uuid_text(uuid).into()));
            }
            // The extreme numbers are those that Debezium writes for `infinity` and `-infinity`.
            Self::Date => match stored.integer()? {
                2_146_033_979 => Timestamp::LATEST,
                -2_147_472_691 => Timestamp::EARLIEST,
                days => Timestamp(days.saturating_mul(DAY_MS)),
            },
            Self::Timestamp(places) => match stored.integer()? {
                9_223_372_036_825_200_000.. => Timestamp::LATEST,
                ..=-9_223_372_036_832_400_000 => Timestamp::EARLIEST,
                ticks => Timestamp(ticks.div_euclid(10_i64.pow(places - 3))),
            },
            Self::IsoTimestamp => {
                stored.text().and_then(|text| Timestamp::from_rfc3339(text).or(infinite_time(text)))?
            }
            Self::IsoDate => {
                Timestamp::from_rfc3339(&format!("{}T00:00:00Z", stored.text()?.strip_suffix('Z')?))?
            }
        };
        Some(Datum::Scalar(Scalar::Timestamp(time)))
    }
}

/// The time that stands for PostgreSQL's `infinity` or `-infinity`.
pub(crate) fn infinite_time(text: &str) -> Option<Timestamp> {
    match text {
        "infinity" => Some(Timestamp::LATEST),
        "-infinity" => Some(Timestamp::EARLIEST),
        _ => None,
    }
}

/// The hyphenated form of a UUID.
pub(crate) fn uuid_text(uuid: u128) -> String {
    let hex = format!("{uuid:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// A time of day as `12:30:01.5`. MySQL's may be negative, or exceed a day.
pub(super) fn time_text(ticks: i64, places: u32) -> String {
    let (sign, per_second) = (if ticks < 0 { "-" } else { "" }, 10_u64.pow(places));
    let (seconds, fraction) = (ticks.unsigned_abs() / per_second, ticks.unsigned_abs() % per_second);
    let fraction = format!(".{fraction:0width$}", width = places as usize);
    let fraction = fraction.trim_end_matches(['0', '.']);
    format!("{sign}{:02}:{:02}:{:02}{fraction}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}

fn decimal(bytes: &[u8], scale: i64) -> Datum<'static> {
    if bytes.len() > MAX_DECIMAL_BYTES || scale.unsigned_abs() > MAX_SCALE {
        return Datum::Invalid("a decimal of more than 307 digits");
    }
    let is_negative = bytes.first().is_some_and(|first| *first >= 0x80);
    let (mut text, places) = (magnitude(bytes, is_negative), scale.unsigned_abs() as usize);
    if scale > 0 {
        text = format!("{text:0>width$}", width = places + 1);
        text.insert(text.len() - places, '.');
    } else if text != "0" {
        text.push_str(&"0".repeat(places));
    }
    if is_negative {
        text.insert(0, '-');
    }
    Datum::Decimal(text)
}

/// The decimal digits of the absolute value of a two's complement number.
fn magnitude(bytes: &[u8], is_negative: bool) -> String {
    // The least significant digit comes first.
    let mut digits = vec![0_u8];
    for (at, byte) in bytes.iter().enumerate() {
        let mut carry = match is_negative {
            true => u32::from(!byte) + u32::from(at + 1 == bytes.len()),
            false => u32::from(*byte),
        };
        for digit in &mut digits {
            carry += u32::from(*digit) << 8;
            (*digit, carry) = ((carry % 10) as u8, carry / 10);
        }
        while carry > 0 {
            digits.push((carry % 10) as u8);
            carry /= 10;
        }
    }
    digits.iter().rev().map(|digit| char::from(b'0' + digit)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decimal_keeps_all_its_digits() {
        for number in [0, 1, -1, 255, -256, 1_000_000, i128::MAX, i128::MIN] {
            assert_eq!(decimal(&number.to_be_bytes(), 0), Datum::Decimal(number.to_string()));
        }
        assert_eq!(decimal(&[0xfb], 2), Datum::Decimal("-0.05".into()));
        assert_eq!(decimal(&[12], -2), Datum::Decimal("1200".into()));
        assert!(matches!(decimal(&[1], i64::MIN), Datum::Invalid(_)));
    }

    #[test]
    fn a_time_of_day_has_no_trailing_zeros() {
        let texts =
            [(45_001_500, 3), (10_000_000, 6), (-1, 9)].map(|(ticks, places)| time_text(ticks, places));
        assert_eq!(texts, ["12:30:01.5", "00:00:10", "-00:00:00.000000001"]);
    }
}
