//! Evaluates `CAST(x AS type)`, and the implicit casts that the compiler inserts.
//!
//! The compiler finds the [`Target`] of a cast, and checks with [`Target::takes`] that the type of `x` can be
//! cast to it. [`Target::cast`] then converts each value. It needs the static type of `x` too, because a
//! value alone does not say enough: decimals, `f32` and `f64` are all held as `f64`, and dates as timestamps.

use std::{borrow::Cow, fmt};

use embergrid_types::{TimeUnit, Timestamp};
use sqlparser::ast::{DataType, ExactNumberInfo, TimezoneInfo};

use super::{
    calendar::{DAY_MS, civil},
    decimal,
    eval::Fault,
    record::for_cast,
    scope::RowInput,
    time_text::parse_time,
    value::{Type, Value},
};

pub(super) const INEXACT: Fault =
    Fault::Argument(&("a decimal has more than 15 digits", "cast it to DOUBLE first to accept rounding"));

/// The target type of a cast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Bool,
    /// An integer within these bounds.
    Int {
        min: i64,
        max: i64,
    },
    /// A decimal of at most `precision` digits, `scale` of them after the point.
    Decimal {
        precision: u8,
        scale: u8,
    },
    /// An `f32`.
    Single,
    /// An `f64`.
    Float,
    Str,
    /// A time: an instant ([`Type::Timestamp`]), the reading of a local clock ([`Type::Local`]) or a date.
    Time(Type),
}

impl Target {
    pub(super) const BIGINT: Target = Target::Int { min: i64::MIN, max: i64::MAX };
    /// `NUMERIC` without a precision.
    pub(super) const NUMERIC: Target = Target::Decimal { precision: u8::MAX, scale: decimal::ANY_SCALE };

    /// The target that an SQL type names; `None` if it is not supported.
    pub(super) fn of(data_type: &DataType) -> Option<Target> {
        Some(match data_type {
            DataType::Bool | DataType::Boolean => Target::Bool,
            DataType::TinyInt(_) => Target::Int { min: i8::MIN.into(), max: i8::MAX.into() },
            DataType::SmallInt(_) | DataType::Int2(_) => {
                Target::Int { min: i16::MIN.into(), max: i16::MAX.into() }
            }
            DataType::Int(_) | DataType::Integer(_) | DataType::Int4(_) | DataType::Int32 => {
                Target::Int { min: i32::MIN.into(), max: i32::MAX.into() }
            }
            DataType::BigInt(_) | DataType::Int8(_) | DataType::Int64 => Target::BIGINT,
            DataType::Numeric(digits) | DataType::Decimal(digits) | DataType::Dec(digits) => match *digits {
                ExactNumberInfo::None => Target::NUMERIC,
                ExactNumberInfo::Precision(precision) => Target::decimal(precision, 0)?,
                ExactNumberInfo::PrecisionAndScale(precision, scale) => Target::decimal(precision, scale)?,
            },
            DataType::Real | DataType::Float4 | DataType::Float32 => Target::Single,
            DataType::Double(_) | DataType::DoublePrecision | DataType::Float8 | DataType::Float64 => {
                Target::Float
            }
            // The precision of `FLOAT(p)` is in bits, and an `f32` has 24.
            DataType::Float(ExactNumberInfo::Precision(..=24)) => Target::Single,
            DataType::Float(_) => Target::Float,
            DataType::Varchar(None) | DataType::Char(None) | DataType::Text | DataType::String(None) => {
                Target::Str
            }
            DataType::Timestamp(None, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone) => {
                Target::Time(Type::Timestamp)
            }
            DataType::Timestamp(None, _) | DataType::Datetime(None) => Target::Time(Type::Local),
            DataType::Date => Target::Time(Type::Date),
            _ => return None,
        })
    }

    /// `NUMERIC(precision, scale)`; `None` beyond DuckDB's limit of 38 digits, or if the scale exceeds the
    /// precision.
    fn decimal(precision: u64, scale: i64) -> Option<Target> {
        let precision = u8::try_from(precision).ok()?;
        let scale = u8::try_from(scale).ok()?;
        let is_valid = (1..=38).contains(&precision) && scale <= precision;
        is_valid.then_some(Target::Decimal { precision, scale })
    }

    /// The type of the result of a cast to this target.
    pub(super) fn value_type(self) -> Type {
        match self {
            Target::Bool => Type::Bool,
            Target::Int { .. } => Type::Int,
            Target::Decimal { scale, .. } => Type::Decimal(scale),
            Target::Single => Type::Single,
            Target::Float => Type::Float,
            Target::Str => Type::Str,
            Target::Time(to) => to,
        }
    }

    /// Whether values of the type `from` can be cast to this target at all. A single value may still fail.
    pub(super) fn takes(self, from: Type) -> bool {
        match from {
            Type::Null | Type::Unknown => true,
            Type::Vector(_) | Type::List(_) => false,
            Type::Bytes => self == Target::Str,
            Type::Timestamp | Type::Local => {
                matches!(self, Target::Int { .. } | Target::Str | Target::Time(_))
            }
            Type::Date => matches!(self, Target::Str | Target::Time(_)),
            Type::Interval | Type::FloatInterval => self.value_type().is_numeric(),
            Type::Str => true,
            Type::Int | Type::Whole | Type::Number => self != Target::Time(Type::Date),
            Type::Bool | Type::Days | Type::Decimal(_) | Type::Single | Type::Float => {
                !matches!(self, Target::Time(_))
            }
        }
    }

    /// Converts a value whose static type is `from`. A text must be a literal of the target type.
    pub(super) fn cast<'v>(
        self,
        value: Value<'v>,
        from: Type,
        row_input: &RowInput<'_>,
    ) -> Result<Value<'v>, Fault> {
        // The fields of a connector's record have no declared type, so the text "1.0" may stand for a number.
        let is_field = matches!(from, Type::Unknown | Type::Number);
        let value = if is_field { for_cast(value, self, row_input)? } else { value };

        match &value {
            Value::Null => return Ok(Value::Null),
            // Data frames write NaN for an absent number, so it is null in every type that has no NaN.
            Value::Float(number) if number.is_nan() && !matches!(self, Target::Single | Target::Float) => {
                return Ok(Value::Null);
            }
            // Parsing a text and validating bytes count against the row's budget of work.
            Value::Str(text) if self != Target::Str => row_input.spend_conversion(text)?,
            Value::Bytes(bytes) => row_input.spend(bytes.len())?,
            _ => {}
        }

        match self {
            Target::Bool => to_bool(&value).map(Value::Bool),
            Target::Int { min, max } => {
                let number = to_int(&value, from)?;
                if (min..=max).contains(&number) { Ok(Value::Int(number)) } else { Err(Fault::Overflow) }
            }
            Target::Decimal { precision, scale } => {
                row_input.spend(decimal::CONVERSION_STEPS)?;
                let number = decimal::of_float(to_float(&value)?, from == Type::Single);
                decimal::fitted(number, precision, scale)
                    .map(Value::Float)
                    .ok_or(Fault::Cast("within the digits of its NUMERIC type"))
            }
            Target::Single => to_single(&value).map(|number| Value::Float(number.into())),
            Target::Float => to_float(&value).map(Value::Float),
            Target::Str => to_text(value, from).map(Value::Str),
            Target::Time(to) => to_time(&value, to).map(Value::Timestamp),
        }
    }
}

fn to_bool(value: &Value<'_>) -> Result<bool, Fault> {
    let is_any = |text: &str, words: [&str; 5]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    match value {
        Value::Bool(value) => Ok(*value),
        Value::Int(number) => Ok(*number != 0),
        Value::Float(number) => Ok(*number != 0.0),
        Value::Str(text) if is_any(text, ["true", "t", "yes", "y", "1"]) => Ok(true),
        Value::Str(text) if is_any(text, ["false", "f", "no", "n", "0"]) => Ok(false),
        _ => Err(Fault::Cast("a bool")),
    }
}

/// Rounds to the nearest integer. A tie goes away from zero for a decimal, and to the even one for a float.
fn to_int(value: &Value<'_>, from: Type) -> Result<i64, Fault> {
    // 2^63, the first float that does not fit an `i64`.
    const LIMIT: f64 = 9_223_372_036_854_775_808.0;
    // 2^53. Floats hold every integer below it, so a decimal above it may already have lost digits.
    const EXACT_LIMIT: f64 = 9_007_199_254_740_992.0;

    match value {
        Value::Bool(value) => Ok((*value).into()),
        Value::Int(number) => Ok(*number),
        Value::Float(number) if matches!(from, Type::Decimal(_)) => {
            if number.abs() < EXACT_LIMIT {
                Ok(number.round() as i64)
            } else {
                Err(INEXACT)
            }
        }
        Value::Float(number) if (-LIMIT..LIMIT).contains(number) => Ok(number.round_ties_even() as i64),
        Value::Float(_) => Err(Fault::Overflow),
        Value::Timestamp(time) => Ok(time.0),
        Value::Str(text) => text.trim().parse().map_err(|_| Fault::Cast("an integer")),
        _ => Err(Fault::Cast("an integer")),
    }
}

fn to_float(value: &Value<'_>) -> Result<f64, Fault> {
    match value {
        Value::Str(text) => text.trim().parse().map_err(|_| Fault::Cast("a number")),
        _ => value.as_f64().ok_or(Fault::Cast("a number")),
    }
}

/// The nearest `f32`; `None` if a finite number would become infinite.
pub(super) fn narrow(number: f64) -> Option<f32> {
    let single = number as f32;
    (single.is_finite() == number.is_finite()).then_some(single)
}

fn to_single(value: &Value<'_>) -> Result<f32, Fault> {
    narrow(to_float(value)?).ok_or(Fault::Cast("within the range of REAL"))
}

fn to_text(value: Value<'_>, from: Type) -> Result<Cow<'_, str>, Fault> {
    match value {
        Value::Str(text) => Ok(text),
        Value::Bytes(Cow::Borrowed(bytes)) => {
            std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|_| Fault::Cast("UTF-8 text"))
        }
        Value::Bytes(Cow::Owned(bytes)) => {
            String::from_utf8(bytes).map(Cow::Owned).map_err(|_| Fault::Cast("UTF-8 text"))
        }
        Value::Bool(_) | Value::Int(_) => Ok(Cow::Owned(value.scalar().to_string())),
        Value::Float(number) => Ok(Cow::Owned(match from {
            Type::Decimal(decimal::ANY_SCALE) => number.to_string(),
            Type::Decimal(scale) => decimal::text(number, scale).ok_or(INEXACT)?,
            Type::Single => float_text(number as f32),
            _ => float_text(number),
        })),
        Value::Timestamp(time) => {
            let utc = civil(time)?;
            Ok(Cow::Owned(match from {
                Type::Date => utc.date().to_string(),
                Type::Local => format!("{} {}", utc.date(), utc.time()),
                _ => format!("{} {}+00", utc.date(), utc.time()),
            }))
        }
        Value::Null | Value::Vector(_) | Value::List(_) => Err(Fault::Cast("text")),
    }
}

/// The shortest digits that identify a float. A magnitude below 0.0001, or from 1e+16 on, is written with an
/// exponent that has a sign and at least two digits.
fn float_text(number: impl fmt::Display + fmt::LowerExp) -> String {
    let scientific = format!("{number:e}");
    if let Some((digits, exponent)) = scientific.split_once('e')
        && let Ok(exponent) = exponent.parse::<i32>()
        && !(-4..16).contains(&exponent)
    {
        return format!("{digits}e{exponent:+03}");
    }
    number.to_string()
}

fn to_time(value: &Value<'_>, to: Type) -> Result<Timestamp, Fault> {
    match value {
        Value::Timestamp(time) if to == Type::Date => {
            let since_midnight = time.0.rem_euclid(DAY_MS);
            time.0.checked_sub(since_midnight).map(Timestamp).ok_or(Fault::Overflow)
        }
        Value::Timestamp(time) => Ok(*time),
        Value::Int(number) => TimeUnit::require_millis(*number).map_err(Fault::Unit),
        Value::Str(text) => parse_time(text, to),
        _ => Err(Fault::Cast("a timestamp")),
    }
}
