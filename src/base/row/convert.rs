//! Converts values to the type of a column.
//!
//! A column takes what it can hold: integers that fit, numbers rounded to its precision (but no integer
//! beyond 2^53), whole floats below 2^53 as integers, epoch numbers and RFC 3339 text as timestamps. All
//! writers (builder, JSON, structs, files) share these rules.

use std::fmt;

use embergrid_types::{Error, Result, TimeUnit, Timestamp, WrongUnit, local_time};

use super::{Column, Kind, ListKind, ListRef, Scalar, is_integer, rounding, rounds_integer};

/// Reads a value as a nullable timestamp column of this name would. `unit` is that of a number.
///
/// # Errors
/// `invalid` if such a column would reject the value.
pub fn to_timestamp(name: &str, value: Scalar<'_>, unit: Option<TimeUnit>) -> Result<Option<Timestamp>> {
    let column = Column::new(name, Kind::Timestamp).nullable();
    Ok(fit(&column, value, unit)?.as_i64().map(Timestamp))
}

/// The value as the column stores it, or a rejection that names column, value and bounds. `unit` is that of
/// epoch numbers.
pub(super) fn fit<'a>(column: &Column, value: Scalar<'a>, unit: Option<TimeUnit>) -> Result<Scalar<'a>> {
    if value.is_null() {
        return if column.nullable { Ok(Scalar::Null) } else { Err(missing(column)) };
    }

    let stored = match value.kind() == Some(column.kind) {
        true => value,
        false => cast(column.kind, value, unit).map_err(|why| misfit(column, shown(value), why))?,
    };

    // Only a client's time must lie in the calendar. One that the grid has computed is kept, because its row
    // is not at fault.
    if matches!(stored, Scalar::Timestamp(at) if !at.is_in_range()) && !column.is_generated() {
        return Err(misfit(column, value, Misfit::Range));
    }

    if column.min.is_some() || column.max.is_some() {
        in_range(column, stored)?;
    }
    Ok(stored)
}

/// The value as a list stores it, or a rejection that names the element by its `number`, from 1.
pub(super) fn element(kind: ListKind, number: usize, value: Scalar<'_>) -> Result<Scalar<'_>> {
    if value.is_null() {
        return Err(Error::invalid(format!("element {number} of the list is null"))
            .hint("a list cannot hold nulls: leave the element out"));
    }
    if value.kind() == Some(kind.element()) {
        return Ok(value);
    }

    cast(kind.element(), value, None).map_err(|why| {
        Error::invalid(format!("element {number} of the {}: {} {why}", Kind::List(kind), shown(value)))
    })
}

#[cold]
fn misfit(column: &Column, value: impl fmt::Display, why: Misfit) -> Error {
    let error = Error::invalid(format!("the column `{}` is {}: {value} {}", column.name, column.kind, why));
    match (column.kind, why) {
        (_, Misfit::Rounded) => error.hint("write large integers without a decimal point or an exponent"),
        (_, Misfit::Inexact) => error.hint(rounding::HINT),
        (_, Misfit::Unit(WrongUnit(likely))) => error.hint(format!(
            "write RFC 3339 text or epoch milliseconds, or give a put or a load the option `time_unit={0}`",
            likely.symbol()
        )),
        (_, Misfit::NoZone) => {
            error.hint("add `Z` for UTC, or an offset such as `+01:00`, as in 2026-01-31T12:00:00Z")
        }
        (Kind::Timestamp, Misfit::Type | Misfit::Fraction | Misfit::TimeFormat) => {
            error.hint("timestamps are RFC 3339 text or epoch milliseconds")
        }
        _ => error,
    }
}

/// A value in a message. A huge or tiny float gets an exponent, in place of hundreds of digits.
fn shown(value: Scalar<'_>) -> String {
    match value {
        Scalar::F64(number) if number != 0.0 && !(1e-21..1e21).contains(&number.abs()) => {
            format!("{number:e}")
        }
        value => value.to_string(),
    }
}

/// The nearest 32-bit float; none if the number is finite and beyond the range of those.
pub(super) fn narrow(number: f64) -> Option<f32> {
    Some(number as f32).filter(|narrow| narrow.is_finite() || !number.is_finite())
}

/// Converts an integer beyond `i64`. Only a float column can take it, and only if it holds it exactly.
pub(super) fn unsigned<'a>(column: &Column, integer: u64) -> Result<Scalar<'a>> {
    let why = match column.kind {
        kind @ (Kind::F32 | Kind::F64) if rounds_integer(kind, integer, integer as f64) => Misfit::Inexact,
        Kind::F32 | Kind::F64 => return Ok(Scalar::F64(integer as f64)),
        Kind::Timestamp => Misfit::Range,
        _ => Misfit::Overflow,
    };
    Err(misfit(column, integer, why))
}

/// Rejects a number outside the column's range; NaN passes.
pub(super) fn in_range(column: &Column, value: Scalar<'_>) -> Result<()> {
    if value.as_f64().is_none_or(|number| column.admits(number)) {
        return Ok(());
    }

    let bounds = column.bounds();
    Err(Error::invalid(format!("the column `{}` takes {bounds}, not {}", column.name, shown(value))))
}

pub(super) fn missing(column: &Column) -> Error {
    Error::invalid(format!("the column `{}` is missing", column.name))
        .hint(format!("it is {} and not nullable", column.kind))
}

/// The error for a client that writes a column which the grid fills.
pub(super) fn generated_written(column: &Column) -> Error {
    if column.is_derived {
        return Error::invalid(format!(
            "the column `{}` is computed by Embergrid, and clients cannot write it",
            column.name
        ))
        .hint("leave it out");
    }
    Error::invalid(format!("the column `{}` is a score, which clients cannot write", column.name))
        .hint("leave it out; the binding fills it")
}

/// The reason why a column cannot hold a value.
#[derive(Clone, Copy)]
enum Misfit {
    Type,
    Overflow,
    Fraction,
    /// A float for an integer column is so large that it may stand for several integers.
    Rounded,
    /// An integer would be rounded in a float column.
    Inexact,
    Length,
    /// An epoch number without a unit that is implausible as milliseconds, and its likely unit.
    Unit(WrongUnit),
    /// A time outside the calendar.
    Range,
    /// A date or a local time, which is another instant in each time zone.
    NoZone,
    /// A text that is no time in a format that a column takes.
    TimeFormat,
}

impl fmt::Display for Misfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Misfit::Type => "is of another type",
            Misfit::Overflow => "does not fit",
            Misfit::Fraction => "is not an integer",
            Misfit::Rounded => "may have been rounded: it is a float",
            Misfit::Inexact => "would be rounded as a float",
            Misfit::Length => "has another length",
            Misfit::Unit(wrong) => return write!(f, "{wrong}"),
            Misfit::Range => "is out of range, which is the years 1 to 9999",
            Misfit::NoZone => "has no time zone",
            Misfit::TimeFormat => "is not a time in RFC 3339",
        })
    }
}

fn cast<'a>(
    kind: Kind,
    value: Scalar<'a>,
    unit: Option<TimeUnit>,
) -> std::result::Result<Scalar<'a>, Misfit> {
    match (kind, value) {
        (_, Scalar::I32(number)) => cast(kind, Scalar::I64(number.into()), unit),
        (_, Scalar::F32(number)) => cast(kind, Scalar::F64(number.into()), unit),
        (Kind::I64, Scalar::I64(_)) | (Kind::F64, Scalar::F64(_)) => Ok(value),
        (Kind::I32, Scalar::I64(number)) => {
            i32::try_from(number).map(Scalar::I32).map_err(|_| Misfit::Overflow)
        }
        (Kind::I32 | Kind::I64, Scalar::F64(number)) => cast(kind, Scalar::I64(whole(number)?), unit),
        (Kind::F32 | Kind::F64, Scalar::I64(number)) if rounds_integer(kind, number, number as f64) => {
            Err(Misfit::Inexact)
        }
        (Kind::F32, Scalar::I64(number)) => Ok(Scalar::F32(number as f32)),
        (Kind::F32, Scalar::F64(number)) => narrow(number).map(Scalar::F32).ok_or(Misfit::Overflow),
        (Kind::F64, Scalar::I64(number)) => Ok(Scalar::F64(number as f64)),
        (Kind::Timestamp, _) => timestamp(value, unit).map(Scalar::Timestamp),
        (Kind::Vector(_), Scalar::Vector(_)) => Err(Misfit::Length),
        // Where values bring their own types, nothing tells the type of an empty list.
        (Kind::List(kind), Scalar::List(list)) if list.is_empty() => Ok(Scalar::List(ListRef::empty(kind))),
        _ => Err(Misfit::Type),
    }
}

fn timestamp(value: Scalar<'_>, unit: Option<TimeUnit>) -> std::result::Result<Timestamp, Misfit> {
    let plausible = |number| TimeUnit::require_millis(number).map_err(Misfit::Unit);
    match (value, unit) {
        (Scalar::I64(number), Some(unit)) => unit.timestamp(number).ok_or(Misfit::Range),
        (Scalar::F64(number), Some(unit)) => unit.timestamp_f64(number).ok_or(Misfit::Range),
        (Scalar::I64(number), None) => plausible(number),
        (Scalar::F64(number), None) => plausible(number as i64).and(whole(number).map(Timestamp)),
        // A text of digits is an epoch number only if a unit is given. Without one, it might be a date such
        // as `20240229120000`.
        (Scalar::Str(text), Some(unit)) if is_integer(text) => {
            text.parse().ok().and_then(|number| unit.timestamp(number)).ok_or(Misfit::Range)
        }
        (Scalar::Str(text), _) => match Timestamp::from_rfc3339(text) {
            Some(at) if at > Timestamp::LATEST => Err(Misfit::Range),
            Some(at) => Ok(at),
            None if local_time(text).is_some() => Err(Misfit::NoZone),
            None => Err(Misfit::TimeFormat),
        },
        _ => Err(Misfit::Type),
    }
}

/// The integer that a float stands for, if that is beyond doubt.
fn whole(number: f64) -> std::result::Result<i64, Misfit> {
    // From 2^53 on several integers share one float: which of them was written is not known any more.
    const EXACT: f64 = 9_007_199_254_740_992.0;
    // 2^63 is a float, and the first one that does not fit.
    const LIMIT: f64 = 9_223_372_036_854_775_808.0;
    match number {
        _ if number.fract() != 0.0 => Err(Misfit::Fraction),
        _ if number.abs() < EXACT => Ok(number as i64),
        _ if (-LIMIT..LIMIT).contains(&number) => Err(Misfit::Rounded),
        _ => Err(Misfit::Overflow),
    }
}
