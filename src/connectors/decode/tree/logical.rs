//! The logical types of Avro, Kafka Connect and Debezium.
//!
//! These formats store a date as a number of days, a decimal as bytes, and so on, and name the meaning in
//! their schema. The parsers look that name up with [`Logical::named`], and convert each stored value with
//! [`Logical::apply`].

use embergrid_base::row::Scalar;
use embergrid_row_files::logical::{decimal_text, uuid_text};
use embergrid_types::Timestamp;

use super::{Datum, EXACT_BELOW};

const DAY_MS: i64 = 86_400_000;

/// The meaning of a value. A unit of time is given as its decimal places of a second: 3, 6 or 9.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Logical {
    /// An integer in big-endian two's complement, to be read with this scale: its number of decimal places.
    Decimal(i64),
    /// A decimal that is a record of its `scale` and its `value`.
    VariableDecimal,
    /// Days since 1970.
    Date,
    /// The time since 1970, in the given unit.
    Timestamp(u32),
    /// The time since midnight, in the given unit.
    TimeOfDay(u32),
    /// ISO 8601 text, or PostgreSQL's `infinity`.
    IsoTimestamp,
    /// Text such as `2024-02-29Z`.
    IsoDate,
    /// A UUID in 16 bytes.
    Uuid,
}

impl Logical {
    /// The type that Avro's `logicalType` or Connect's `name` stands for. `scale` applies to a decimal.
    /// `None` for any other name, whose values are read as they are stored.
    pub(crate) fn named(name: &str, scale: i64) -> Option<Self> {
        // Avro's names are in lower case. Those of Connect and Debezium keep their leading dot when the
        // package is stripped.
        let packages = ["org.apache.kafka.connect.data", "io.debezium.time", "io.debezium.data"];
        let short_name = packages.iter().find_map(|package| name.strip_prefix(package)).unwrap_or(name);

        Some(match short_name {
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

    /// The value that `stored` stands for. As in Avro, a logical type that does not fit the stored type is
    /// ignored.
    pub(crate) fn apply(self, stored: Datum<'_>) -> Datum<'_> {
        self.convert(&stored).unwrap_or(stored)
    }

    /// The converted value, or `None` if `stored` is to stay as it is.
    fn convert(self, stored: &Datum<'_>) -> Option<Datum<'static>> {
        let time = match self {
            // Connect can also write a decimal as a JSON number. That stays a float, but may have lost
            // digits.
            Self::Decimal(scale) if let Datum::Scalar(Scalar::F64(number)) = *stored => {
                let unscaled = number.abs() * 10_f64.powf(scale as f64);
                return (unscaled >= EXACT_BELOW).then_some(Datum::Rounded(number));
            }
            Self::Decimal(scale) => return Some(decimal(stored.bytes()?, scale)),
            Self::VariableDecimal => {
                let bytes = stored.member("value")?.bytes()?;
                let scale = stored.member("scale")?.integer()?;
                return Some(decimal(bytes, scale));
            }
            Self::TimeOfDay(places) => return Some(Datum::TimeOfDay { ticks: stored.integer()?, places }),
            Self::Uuid => {
                let uuid = u128::from_be_bytes(stored.bytes()?.try_into().ok()?);
                return Some(Datum::Str(uuid_text(uuid).into()));
            }
            // Here and for timestamps, the extreme numbers are those that Debezium writes for PostgreSQL's
            // `infinity` and `-infinity`.
            Self::Date => match stored.integer()? {
                2_146_033_979 => Timestamp::LATEST,
                -2_147_472_691 => Timestamp::EARLIEST,
                days => Timestamp(days.saturating_mul(DAY_MS)),
            },
            Self::Timestamp(places) => match stored.integer()? {
                9_223_372_036_825_200_000.. => Timestamp::LATEST,
                ..=-9_223_372_036_832_400_000 => Timestamp::EARLIEST,
                // Round down to milliseconds.
                ticks => Timestamp(ticks.div_euclid(10_i64.pow(places - 3))),
            },
            Self::IsoTimestamp => {
                let text = stored.text()?;
                Timestamp::from_rfc3339(text).or(infinite_time(text))?
            }
            Self::IsoDate => {
                let text = stored.text()?;
                Timestamp::from_rfc3339(&format!("{}T00:00:00Z", text.strip_suffix('Z')?))?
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

fn decimal(bytes: &[u8], scale: i64) -> Datum<'static> {
    decimal_text(bytes, scale).map_or(Datum::Invalid("a decimal of more than 307 digits"), Datum::Decimal)
}
