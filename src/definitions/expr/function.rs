//! Compiled functions and operators, and their evaluation.

use std::{mem, sync::Arc};

use embergrid_types::TimeUnit;
use jiff::tz::TimeZone;

use super::{
    calendar::{self, Field},
    cast::{INEXACT, Target},
    eval::{Fault, compared, is_null},
    json::Extraction,
    like::Pattern,
    math::Math,
    node::{Comparison, Node},
    record::{Demand, compare_fields},
    regex::Regex,
    scope::Source,
    set::ConstantSet,
    text::{Text, slice},
    time_format::TimeFormat,
    time_printer::TimePrinter,
    truncate::Unit,
    value::{Type, Value},
    vector::VectorFunction,
};

/// A function or operator that evaluates all its arguments. Except for `IsDistinct`, it is null if one of
/// them is.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Function {
    /// With the type of its first argument.
    Math(Math, Type),
    Text(Text),
    Vector(VectorFunction),
    Negate,
    In {
        set: Arc<ConstantSet>,
        negated: bool,
    },
    Like {
        pattern: Arc<Pattern>,
        negated: bool,
    },
    Matches(Arc<Regex>),
    RegexExtract(Arc<Regex>),
    Epoch(TimeUnit),
    Strptime {
        format: Arc<TimeFormat>,
        or_null: bool,
    },
    /// The implicit conversion of a field.
    Convert(Demand),
    /// A comparison of two fields, of which neither has a type.
    CompareFields(Comparison),
    /// `IS [NOT] DISTINCT FROM`.
    IsDistinct {
        negated: bool,
    },
    Json(Extraction),
    Cast {
        from: Type,
        to: Target,
        or_null: bool,
    },
    Extract(Field),
    Truncate(Unit),
    /// Takes an instant and the name of a zone.
    TruncateInZone {
        unit: Unit,
        /// The zone, if its name is a constant.
        known: Option<TimeZone>,
    },
    /// Takes a time and a number of months.
    AddMonths,
    Difference(Unit),
    Strftime(Arc<TimePrinter>),
    /// Takes a time and the name of a zone.
    AtTimeZone {
        /// The zone, if its name is a constant.
        known: Option<TimeZone>,
        /// Whether the time is the reading of a clock, and the result an instant.
        is_local: bool,
    },
}

impl Function {
    /// The node that calls this function, with the type of its result.
    pub(super) fn of(self, arguments: impl Into<Vec<Node>>, result: Type) -> (Node, Type) {
        (Node::Call { function: self, of: arguments.into(), result }, result)
    }

    /// The value for these arguments, which it may consume.
    pub(super) fn call<'v>(
        &self,
        arguments: &mut [Value<'v>],
        source: &Source<'_>,
    ) -> Result<Value<'v>, Fault> {
        use Value::{Bool, Float, Int, Null, Str, Timestamp};
        match (self, arguments) {
            (Function::Math(function, first), arguments) => function.call(*first, arguments),
            (Function::Text(function), arguments) => function.call(arguments, source),
            (Function::Vector(function), arguments) => function.call(arguments, source),
            (Function::In { set, negated }, [value]) => {
                Ok(set.contains(value, source)?.map_or(Null, |is_found| Bool(is_found != *negated)))
            }
            (Function::Negate, [Int(number)]) => number.checked_neg().map(Int).ok_or(Fault::Overflow),
            (Function::Negate, [Float(number)]) => Ok(Float(-*number)),
            (Function::Like { pattern, negated }, [Str(text)]) => {
                Ok(Bool(pattern.matches(text, source)? != *negated))
            }
            (Function::Matches(regex), [Str(text)]) => regex.matches(text, source).map(Bool),
            (Function::Cast { from, to, or_null }, [value]) => {
                match to.cast(mem::replace(value, Null), *from, source) {
                    Err(Fault::Cast(_) | Fault::Unit(_) | Fault::Overflow | INEXACT) if *or_null => Ok(Null),
                    cast => cast,
                }
            }
            (Function::RegexExtract(regex), [Str(text)]) => Ok(slice(text, regex.extract(text, source)?)),
            (Function::Epoch(unit), [Int(number)]) => {
                unit.timestamp(*number).map(Timestamp).ok_or(calendar::OUT_OF_RANGE)
            }
            (Function::Epoch(unit), [Float(number)]) if !number.is_nan() => {
                unit.timestamp_f64(*number).map(Timestamp).ok_or(calendar::OUT_OF_RANGE)
            }
            (Function::Strptime { format, or_null }, [Str(text)]) => match format.parse(text, source) {
                Err(fault) if *or_null && fault.is_of_values() => Ok(Null),
                parsed => parsed.map(Timestamp),
            },
            (Function::Convert(demand), [value]) => demand.convert(mem::replace(value, Null), source),
            (Function::CompareFields(op), [left, right]) => {
                Ok(compare_fields(*op, [&*left, &*right], source)?.map_or(Null, Bool))
            }
            (Function::Extract(field), [Timestamp(at)]) => field.extract(*at),
            (Function::Truncate(unit), [Timestamp(at)]) => {
                unit.truncate(*at).map(Timestamp).ok_or(Fault::Overflow)
            }
            (Function::AtTimeZone { known, is_local }, [Timestamp(at), Str(name)]) => {
                calendar::in_zone(known.as_ref(), name, source, |zone| {
                    calendar::at_time_zone(*at, zone, *is_local)
                })
                .map(Timestamp)
            }
            (Function::TruncateInZone { unit, known }, [Timestamp(at), Str(name)]) => {
                calendar::in_zone(known.as_ref(), name, source, |zone| unit.truncate_in(zone, *at))
                    .map(Timestamp)
            }
            (Function::AddMonths, [Timestamp(at), Int(months)]) => {
                calendar::add_months(*at, *months).map(Timestamp)
            }
            (Function::Difference(unit), [Timestamp(start), Timestamp(end)]) => {
                unit.difference(*start, *end).map(Int)
            }
            (Function::Strftime(printer), [Timestamp(at)]) => Ok(Str(printer.print(*at, source)?.into())),
            (Function::Json(extraction), [Str(document)]) => extraction.call(document, source),
            (Function::IsDistinct { negated }, [left, right]) => {
                let is_equal = compared(Comparison::Equal, left, right, source)?;
                Ok(Bool(is_equal.unwrap_or_else(|| is_null(left) && is_null(right)) == *negated))
            }
            _ => Ok(Null),
        }
    }
}
