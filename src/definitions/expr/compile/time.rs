//! `EXTRACT`, `AT TIME ZONE`, conversions to times, and `NOW()`, which compiles to a constant.

use embergrid_types::{Error, Result, TimeUnit, shown_name};
use jiff::tz::TimeZone;
use sqlparser::ast::Expr;

use super::{Compiler, Typed, arithmetic::operation, at, converted, fields::untyped};
use crate::expr::{
    calendar::{self, Field},
    cast::Target,
    function::Function,
    node::{Node, Operator},
    record::Demand,
    time_format::TimeFormat,
    value::{Type, Value},
};

impl Compiler<'_> {
    pub(super) fn extract(&self, field: Field, of: &Expr, depth: usize) -> Result<Typed> {
        let (node, from) = self.operand(of, Demand::Time, depth)?;
        part(field, (node, from))
            .ok_or_else(|| Error::invalid(format!("EXTRACT takes a timestamp, not {from}{}", at(of))))
    }

    pub(super) fn at_time_zone(&self, of: &Expr, zone: &Expr, depth: usize) -> Result<Typed> {
        let (node, from) = self.expr(of, depth)?;
        let (name, name_type) = self.operand(zone, Demand::Text, depth)?;
        if from == Type::Unknown {
            return Err(untyped(of).hint("write CAST(.. AS TIMESTAMP) for a local time in that zone, or CAST(.. AS TIMESTAMPTZ) for an instant"));
        }
        if !matches!(from, Type::Timestamp | Type::Local | Type::Null) || !name_type.fits(Type::Str) {
            return Err(Error::invalid(format!(
                "AT TIME ZONE takes a timestamp and a text, not {from} and {name_type}{}",
                at(of)
            )));
        }
        let known = known_zone(&name)?;
        let is_local = from == Type::Local;
        Ok(Function::AtTimeZone { known, is_local }
            .of([node, name], if is_local { Type::Timestamp } else { Type::Local }))
    }

    /// The present instant. `call` is its spelling, for errors.
    pub(super) fn now(&self, call: &str, position: &str) -> Result<Typed> {
        if self.paths.is_some() {
            return Err(Error::invalid(format!(
                "{call}{position} would change the row when its record is read again"
            ))
            .hint("take a field, or `@time`"));
        }
        let now = self.scope.now.ok_or_else(|| {
            Error::invalid(format!("{call}{position} would change the result while the row stays the same")).hint(
                "subscriptions, rolling features and bindings cannot use it: take a timestamp column or a fixed time",
            )
        })?;
        Ok((Node::Constant(Value::Timestamp(now.known()?)), Type::Timestamp))
    }
}

/// A part of a time; `None` for other values, except for the seconds of an interval.
pub(super) fn part(field: Field, (node, from): Typed) -> Option<Typed> {
    if from.is_interval() && field == Field::Epoch {
        return Some(operation(node, Operator::Divide, Node::Constant(Value::Float(1_000.0)), Type::Float));
    }
    from.fits(Type::Timestamp).then(|| Function::Extract(field).of([node], field.value_type()))
}

/// The zone of this name, if the name is a constant.
pub(super) fn known_zone(name: &Node) -> Result<Option<TimeZone>> {
    let Node::Constant(Value::Str(name)) = name else { return Ok(None) };
    calendar::zone(name).map(Some).ok_or_else(|| {
        Error::invalid(format!("there is no time zone `{}`", shown_name(name))).hint(calendar::ZONE_HINT)
    })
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
