//! Compiled functions and operators, and the dispatch of their calls.
//!
//! A [`Function`] holds everything that the compiler could prepare from constants, such as the pattern of
//! `LIKE` or a time format. The interpreter and compiled programs evaluate the arguments, and pass their
//! values to [`Function::call`]. Operations that may skip an operand, such as `AND` or `COALESCE`, are not
//! functions but [`Node`]s of their own.

use std::{mem, sync::Arc};

use embergrid_types::TimeUnit;
use jiff::tz::TimeZone;

use super::{
    calendar::{self, Field},
    cast::{INEXACT, Target},
    eval::{Fault, compared, is_null},
    json::Extraction,
    like::Pattern,
    list::ListFunction,
    math::Math,
    node::{Comparison, Node},
    random,
    record::{Demand, compare_fields},
    regex::Regex,
    scope::RowInput,
    set::ConstantSet,
    text::{Text, slice},
    time_format::TimeFormat,
    time_printer::TimePrinter,
    truncate::Unit,
    value::{Type, Value},
    vector::VectorFunction,
};

/// A function or operator that evaluates all its arguments. Except for `IsDistinct` and `x IN list`, it is
/// null if one of them is.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Function {
    /// A function of numbers, with the static type of its first argument.
    Math(Math, Type),
    Text(Text),
    Vector(VectorFunction),
    List(ListFunction),
    /// Unary minus.
    Negate,
    /// `RANDOM`, with the seed of this call. Its arguments identify the row.
    Random {
        seed: u64,
    },
    /// `[NOT] IN` with a long list of constants.
    In {
        set: Arc<ConstantSet>,
        negated: bool,
    },
    /// `[NOT] LIKE` or `ILIKE`.
    Like {
        pattern: Arc<Pattern>,
        negated: bool,
    },
    /// `~` or `REGEXP_LIKE`.
    Matches(Arc<Regex>),
    RegexExtract(Arc<Regex>),
    /// The time that lies a number of these units after 1970.
    Epoch(TimeUnit),
    Strptime {
        format: Arc<TimeFormat>,
        /// Whether it is `TRY_STRPTIME`, which gives null for a text of another format.
        or_null: bool,
    },
    /// Converts a field of a connector's record, which has no declared type, to the type that its context
    /// demands.
    Convert(Demand),
    /// Compares two such fields, so that neither gives the other a type.
    CompareFields(Comparison),
    /// `IS [NOT] DISTINCT FROM`.
    IsDistinct {
        negated: bool,
    },
    Json(Extraction),
    Cast {
        from: Type,
        to: Target,
        /// Whether it is `TRY_CAST`, which gives null for a value that cannot be cast.
        or_null: bool,
    },
    Extract(Field),
    /// `DATE_TRUNC` in UTC.
    Truncate(Unit),
    /// `DATE_TRUNC` in a time zone. It takes an instant and the name of the zone.
    TruncateInZone {
        unit: Unit,
        /// The zone, if its name is a constant.
        known: Option<TimeZone>,
    },
    /// Shifts a time by a number of months.
    AddMonths,
    /// `DATE_DIFF`.
    Difference(Unit),
    Strftime(Arc<TimePrinter>),
    /// `AT TIME ZONE`. It takes a time and the name of a zone.
    AtTimeZone {
        /// The zone, if its name is a constant.
        known: Option<TimeZone>,
        /// Whether the argument is a local time and the result an instant. Otherwise it is the other way
        /// round.
        is_local: bool,
    },
}

impl Function {
    /// The node that calls this function, with the type of its result.
    pub(super) fn of(self, arguments: impl Into<Vec<Node>>, result: Type) -> (Node, Type) {
        (Node::Call { function: self, of: arguments.into(), result }, result)
    }

    /// Computes the function. It may move values out of `arguments`.
    pub(super) fn call<'v>(
        &self,
        arguments: &mut [Value<'v>],
        row_input: &RowInput<'_>,
    ) -> Result<Value<'v>, Fault> {
        use Value::{Bool, Float, Int, Null, Str, Timestamp};

        match (self, arguments) {
            (Function::Math(function, first_type), arguments) => function.call(*first_type, arguments),
            (Function::Text(function), arguments) => function.call(arguments, row_input),
            (Function::Vector(function), arguments) => function.call(arguments, row_input),
            (Function::List(function), arguments) => function.call(arguments, row_input),
            (Function::Negate, [Int(number)]) => number.checked_neg().map(Int).ok_or(Fault::Overflow),
            (Function::Negate, [Float(number)]) => Ok(Float(-*number)),
            (Function::Random { seed }, identity) => random::draw(*seed, identity, row_input).map(Float),

            // Comparisons.
            (Function::In { set, negated }, [value]) => {
                let is_found = set.contains(value, row_input)?;
                Ok(is_found.map_or(Null, |is_found| Bool(is_found != *negated)))
            }
            (Function::CompareFields(op), [left, right]) => {
                Ok(compare_fields(*op, [&*left, &*right], row_input)?.map_or(Null, Bool))
            }
            (Function::IsDistinct { negated }, [left, right]) => {
                // Unlike `=`, this takes two nulls for equal.
                let is_equal = compared(Comparison::Equal, left, right, row_input)?;
                let is_distinct = !is_equal.unwrap_or_else(|| is_null(left) && is_null(right));
                Ok(Bool(is_distinct != *negated))
            }

            // Searches in texts.
            (Function::Like { pattern, negated }, [Str(text)]) => {
                Ok(Bool(pattern.matches(text, row_input)? != *negated))
            }
            (Function::Matches(regex), [Str(text)]) => regex.matches(text, row_input).map(Bool),
            (Function::RegexExtract(regex), [Str(text)]) => Ok(slice(text, regex.extract(text, row_input)?)),
            (Function::Json(extraction), [Str(document)]) => extraction.call(document, row_input),

            // Conversions.
            (Function::Cast { from, to, or_null }, [value]) => {
                match to.cast(mem::replace(value, Null), *from, row_input) {
                    Err(Fault::Cast(_) | Fault::Unit(_) | Fault::Overflow | INEXACT) if *or_null => Ok(Null),
                    cast => cast,
                }
            }
            (Function::Convert(demand), [value]) => demand.convert(mem::replace(value, Null), row_input),
            (Function::Epoch(unit), [Int(number)]) => {
                unit.timestamp(*number).map(Timestamp).ok_or(calendar::OUT_OF_RANGE)
            }
            (Function::Epoch(unit), [Float(number)]) if !number.is_nan() => {
                unit.timestamp_f64(*number).map(Timestamp).ok_or(calendar::OUT_OF_RANGE)
            }
            (Function::Strptime { format, or_null }, [Str(text)]) => match format.parse(text, row_input) {
                Err(fault) if *or_null && fault.is_of_values() => Ok(Null),
                parsed => parsed.map(Timestamp),
            },
            (Function::Strftime(printer), [Timestamp(time)]) => {
                Ok(Str(printer.print(*time, row_input)?.into()))
            }

            // The calendar.
            (Function::Extract(field), [Timestamp(time)]) => field.extract(*time),
            (Function::Truncate(unit), [Timestamp(time)]) => {
                unit.truncate(*time).map(Timestamp).ok_or(Fault::Overflow)
            }
            (Function::TruncateInZone { unit, known }, [Timestamp(time), Str(name)]) => {
                calendar::in_zone(known.as_ref(), name, row_input, |zone| unit.truncate_in(zone, *time))
                    .map(Timestamp)
            }
            (Function::AtTimeZone { known, is_local }, [Timestamp(time), Str(name)]) => {
                calendar::in_zone(known.as_ref(), name, row_input, |zone| {
                    calendar::at_time_zone(*time, zone, *is_local)
                })
                .map(Timestamp)
            }
            (Function::AddMonths, [Timestamp(time), Int(months)]) => {
                calendar::add_months(*time, *months).map(Timestamp)
            }
            (Function::Difference(unit), [Timestamp(start), Timestamp(end)]) => {
                unit.difference(*start, *end).map(Int)
            }

            // The compiler has checked the types, so an argument is null or NaN.
            _ => Ok(Null),
        }
    }
}
