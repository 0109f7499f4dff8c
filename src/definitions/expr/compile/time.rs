//! `EXTRACT`, `AT TIME ZONE` and `DATE_TRUNC`; and `NOW()` and intervals, which compile to constants.

use jiff::{Span, SpanRelativeTo};
use sqlparser::ast::{DateTimeField, Expr, Interval, Value as Literal};

use super::{Compiler, Typed, arithmetic::operation, at, converted, fields::untyped};
use crate::expr::{
    calendar::{self, Field},
    cast::Target,
    function::Function,
    node::{Node, Operator},
    record::Demand,
    time_format::TimeFormat,
    truncate::Unit,
    value::{Type, Value},
};
use embergrid_base::types::{Error, Result, TimeUnit};

impl Compiler<'_> {
    pub(super) fn extract(&self, field: Field, of: &Expr, depth: usize) -> Result<Typed> {
        match self.operand(of, Demand::Time, depth)? {
            (node, from) if from.fits(Type::Timestamp) => {
                Ok(Function::Extract(field).of([node], field.value_type()))
            }
            (node, from) if from.is_interval() && field == Field::Epoch => {
                Ok(operation(node, Operator::Divide, Node::Constant(Value::Float(1_000.0)), Type::Float))
            }
            (_, other) => Err(Error::invalid(format!("EXTRACT takes a timestamp, not {other}{}", at(of)))),
        }
    }

    pub(super) fn at_time_zone(&self, of: &Expr, zone: &Expr, depth: usize) -> Result<Typed> {
        let ((node, from), (name, name_type)) =
            (self.expr(of, depth)?, self.operand(zone, Demand::Text, depth)?);
        if from == Type::Unknown {
            return Err(untyped(of).hint("write CAST(.. AS TIMESTAMP) for a local time in that zone, or CAST(.. AS TIMESTAMPTZ) for an instant"));
        }
        if !matches!(from, Type::Timestamp | Type::Local | Type::Null) || !name_type.fits(Type::Str) {
            return Err(Error::invalid(format!(
                "AT TIME ZONE takes a timestamp and a text, not {from} and {name_type}{}",
                at(of)
            )));
        }
        let unknown = |name: &str| {
            Error::invalid(format!("there is no time zone `{}`", name.escape_debug()))
                .hint(calendar::ZONE_HINT)
        };
        let known = match &name {
            Node::Constant(Value::Str(name)) => Some(calendar::zone(name).ok_or_else(|| unknown(name))?),
            _ => None,
        };
        let is_local = from == Type::Local;
        Ok(Function::AtTimeZone { known, is_local }
            .of([node, name], if is_local { Type::Timestamp } else { Type::Local }))
    }

    pub(super) fn now(&self, position: &str) -> Result<Typed> {
        if self.paths.is_some() {
            return Err(Error::invalid(format!(
                "now(){position} would change the row when its record is read again"
            ))
            .hint("take a field, or `@time`"));
        }
        let now = self.scope.now.ok_or_else(|| {
            Error::invalid(format!("now(){position} would change the result while the row stays the same")).hint(
                "subscriptions, rolling features and bindings cannot use it: take a timestamp column or a fixed time",
            )
        })?;
        Ok((Node::Constant(Value::Timestamp(now.known()?)), Type::Timestamp))
    }
}

/// `DATE_TRUNC`; `None` unless the arguments are the name of a unit and a timestamp.
pub(super) fn truncation(arguments: Vec<(Typed, &Expr)>) -> Option<Typed> {
    match <[_; 2]>::try_from(arguments).ok()?.map(|(typed, _)| typed) {
        [(Node::Constant(Value::Str(unit)), _), (of, from)] if from.fits(Type::Timestamp) => {
            Some(Function::Truncate(Unit::named(&unit)?).of([of], from.with_time_of_day()))
        }
        _ => None,
    }
}

/// `TO_TIMESTAMP`, `EPOCH_MS` and `MAKE_TIMESTAMP`, with the types of DuckDB; `None` for other arguments.
pub(super) fn epoch(unit: TimeUnit, arguments: Vec<(Typed, &Expr)>) -> Option<Typed> {
    let [((of, from), _)] = <[_; 1]>::try_from(arguments).ok()?;
    if unit == TimeUnit::Milliseconds && (from.is_time() || from.is_interval()) {
        return Some((converted(of, from, Target::BIGINT), Type::Whole));
    }
    let result = if unit == TimeUnit::Seconds { Type::Timestamp } else { Type::Local };
    (from == Type::Null || from.is_numeric() && !from.is_interval())
        .then(|| Function::Epoch(unit).of([of], result))
}

/// `STRPTIME`. `wrong` makes the error for other arguments.
pub(super) fn strptime(
    arguments: Vec<(Typed, &Expr)>,
    or_null: bool,
    wrong: impl Fn(&str) -> Error,
) -> Result<Typed> {
    let Ok([((of, Type::Str | Type::Null), _), ((Node::Constant(Value::Str(format)), _), tree)]) =
        <[_; 2]>::try_from(arguments)
    else {
        return Err(wrong("a text, and a format in quotes"));
    };
    let format = TimeFormat::new(&format).map_err(|why| {
        Error::invalid(format!("the format{} is refused: {why}", at(tree))).hint(TimeFormat::CODES)
    })?;
    let result = format.value_type;
    Ok(Function::Strptime { format: format.into(), or_null }.of([of], result))
}

/// An interval is an integer of milliseconds, as the difference of two timestamps is.
pub(super) fn interval(interval: &Interval) -> Result<Typed> {
    let ms = text(interval).and_then(|text| milliseconds(&text)).ok_or_else(|| {
        Error::invalid(format!("this interval is not supported{}", at(&interval.value))).hint(
            "write INTERVAL '30 days' or INTERVAL '30' DAY, in whole units from milliseconds to weeks, with a sign before INTERVAL: months and years have no fixed length",
        )
    })?;
    Ok((Node::Constant(Value::Int(ms)), Type::Interval))
}

/// The literal, followed by its unit if that stands outside of the quotes.
fn text(interval: &Interval) -> Option<String> {
    let (Expr::Value(literal), None) = (&*interval.value, &interval.last_field) else { return None };
    let (Literal::SingleQuotedString(text) | Literal::Number(text, _)) = &literal.value else { return None };
    // SQL drops the fraction of `'1.5' HOUR`, and applies a sign to the first part alone. jiff does neither.
    let keeps_fraction = matches!(interval.leading_field, None | Some(DateTimeField::Second))
        && interval.leading_precision.is_none();
    let has_parts = text.trim_start_matches(|char: char| !char.is_alphabetic()).contains(char::is_numeric);
    if text.contains('.') && !keeps_fraction || text.contains('-') && has_parts {
        return None;
    }
    let unit = interval.leading_field.as_ref().map(ToString::to_string).unwrap_or_default();
    Some(format!("{text} {unit}").trim().to_lowercase())
}

fn milliseconds(text: &str) -> Option<i64> {
    let duration = text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    i64::try_from(duration.as_millis()).ok().filter(|_| duration.subsec_nanos() % 1_000_000 == 0)
}
