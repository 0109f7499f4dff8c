//! `CAST`.

use std::{borrow::Cow, fmt};

use embergrid_types::{TimeUnit, Timestamp};
use sqlparser::ast::{DataType, ExactNumberInfo, TimezoneInfo};

use super::{
    calendar::{DAY_MS, civil},
    decimal,
    eval::Fault,
    record::for_cast,
    scope::Source,
    time_text::parse_time,
    value::{Type, Value},
};

pub(super) const INEXACT: Fault =
    Fault::Argument(&("a decimal has more than 15 digits", "cast it to DOUBLE first to accept rounding"));

/// The target type of a cast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Bool,
    /// Within these bounds.
    Int {
        min: i64,
        max: i64,
    },
    /// Of at most `precision` digits, `scale` of them after the point.
    Decimal {
        precision: u8,
        scale: u8,
    },
    Single,
    Float,
    Str,
    /// An instant, the reading of a clock or a date.
    Time(Type),
}

impl Target {
    pub(super) const BIGINT: Target = Target::Int { min: i64::MIN, max: i64::MAX };
    /// `NUMERIC` without a precision.
    pub(super) const NUMERIC: Target = Target::Decimal { precision: u8::MAX, scale: decimal::ANY_SCALE };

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

    /// Within the limits of DuckDB.
    fn decimal(precision: u64, scale: i64) -> Option<Target> {
        let precision = u8::try_from(precision).ok()?;
        let scale = u8::try_from(scale).ok()?;
        ((1..=38).contains(&precision) && scale <= precision).then_some(Target::Decimal { precision, scale })
    }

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

    /// Whether values of this type can be cast at all.
    pub(super) fn takes(self, from: Type) -> bool {
        match from {
            Type::Null | Type::Unknown => true,
            Type::Vector(_) => false,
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

    /// Converts a value of the type `from`. Text must be a literal of the target type.
    pub(super) fn cast<'v>(
        self,
        value: Value<'v>,
        from: Type,
        source: &Source<'_>,
    ) -> Result<Value<'v>, Fault> {
        let value =
            if matches!(from, Type::Unknown | Type::Number) { for_cast(value, self, source)? } else { value };
        match &value {
            Value::Null => return Ok(Value::Null),
            Value::Float(number) if number.is_nan() && !matches!(self, Target::Single | Target::Float) => {
                return Ok(Value::Null);
            }
            Value::Str(text) if self != Target::Str => source.convert(text)?,
            Value::Bytes(bytes) => source.spend(bytes.len())?,
            _ => {}
        }
        match self {
            Target::Bool => bool(&value).map(Value::Bool),
            Target::Int { min, max } => match int(&value, from)? {
                number if (min..=max).contains(&number) => Ok(Value::Int(number)),
                _ => Err(Fault::Overflow),
            },
            Target::Decimal { precision, scale } => {
                source.spend(decimal::CONVERSION_STEPS)?;
                let number = decimal::of_float(float(&value)?, from == Type::Single);
                decimal::fitted(number, precision, scale)
                    .map(Value::Float)
                    .ok_or(Fault::Cast("within the digits of its NUMERIC type"))
            }
            Target::Single => single(&value).map(|number| Value::Float(number.into())),
            Target::Float => float(&value).map(Value::Float),
            Target::Str => text(value, from).map(Value::Str),
            Target::Time(to) => time(&value, to).map(Value::Timestamp),
        }
    }
}

fn bool(value: &Value<'_>) -> Result<bool, Fault> {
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
fn int(value: &Value<'_>, from: Type) -> Result<i64, Fault> {
    // 2^63 is a float, and the first one that does not fit.
    const LIMIT: f64 = 9_223_372_036_854_775_808.0;
    // Floats hold every integer below 2^53.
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
        Value::Timestamp(at) => Ok(at.0),
        Value::Str(text) => text.trim().parse().map_err(|_| Fault::Cast("an integer")),
        _ => Err(Fault::Cast("an integer")),
    }
}

fn float(value: &Value<'_>) -> Result<f64, Fault> {
    match value {
        Value::Str(text) => text.trim().parse().map_err(|_| Fault::Cast("a number")),
        _ => value.as_f64().ok_or(Fault::Cast("a number")),
    }
}

/// The nearest `f32`; none if it overflows.
pub(super) fn narrow(number: f64) -> Option<f32> {
    Some(number as f32).filter(|single| single.is_finite() == number.is_finite())
}

fn single(value: &Value<'_>) -> Result<f32, Fault> {
    narrow(float(value)?).ok_or(Fault::Cast("within the range of REAL"))
}

fn text(value: Value<'_>, from: Type) -> Result<Cow<'_, str>, Fault> {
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
        Value::Timestamp(at) => civil(at).map(|at| {
            Cow::Owned(match from {
                Type::Date => at.date().to_string(),
                Type::Local => format!("{} {}", at.date(), at.time()),
                _ => format!("{} {}+00", at.date(), at.time()),
            })
        }),
        Value::Null | Value::Vector(_) => Err(Fault::Cast("text")),
    }
}

/// The shortest digits that identify a float, with an exponent below 0.0001 and from 1e+16 on.
fn float_text(number: impl fmt::Display + fmt::LowerExp) -> String {
    let scientific = format!("{number:e}");
    match scientific.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((digits, Ok(exponent @ (..-4 | 16..)))) => format!("{digits}e{exponent:+03}"),
        _ => number.to_string(),
    }
}

fn time(value: &Value<'_>, to: Type) -> Result<Timestamp, Fault> {
    match value {
        Value::Timestamp(at) if to == Type::Date => {
            at.0.checked_sub(at.0.rem_euclid(DAY_MS)).map(Timestamp).ok_or(Fault::Overflow)
        }
        Value::Timestamp(at) => Ok(*at),
        Value::Int(number) => TimeUnit::require_millis(*number).map_err(Fault::Unit),
        Value::Str(text) => parse_time(text, to),
        _ => Err(Fault::Cast("a timestamp")),
    }
}
