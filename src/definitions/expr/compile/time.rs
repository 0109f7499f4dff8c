//! `DATE_TRUNC`, and `NOW()` and intervals, which compile to constants.

use jiff::{Span, SpanRelativeTo};
use sqlparser::ast::{Expr, Interval, Value as Literal};

use super::{Compiler, Typed, at};
use crate::expr::{
    node::Node,
    truncate::Unit,
    value::{Type, Value},
};
use embergrid_base::types::{Error, Result};

impl Compiler<'_> {
    pub(super) fn now(&self, position: &str) -> Result<Typed> {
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
        [(Node::Constant(Value::Str(unit)), _), (of, Type::Timestamp | Type::Null)] => {
            Some((Node::Truncate { unit: Unit::named(&unit)?, of: of.boxed() }, Type::Timestamp))
        }
        _ => None,
    }
}

/// An interval is an integer of milliseconds, as the difference of two timestamps is.
pub(super) fn interval(interval: &Interval) -> Result<Typed> {
    let ms = text(interval).and_then(|text| milliseconds(&text)).ok_or_else(|| {
        Error::invalid(format!("this interval is not supported{}", at(&interval.value))).hint(
            "write INTERVAL '30 days' or INTERVAL '30' DAY, in units from milliseconds to weeks: months and years have no fixed length",
        )
    })?;
    Ok((Node::Constant(Value::Int(ms)), Type::Int))
}

/// The literal, followed by its unit if that stands outside of the quotes.
fn text(interval: &Interval) -> Option<String> {
    let (Expr::Value(literal), None) = (&*interval.value, &interval.last_field) else { return None };
    let (Literal::SingleQuotedString(text) | Literal::Number(text, _)) = &literal.value else { return None };
    let unit = interval.leading_field.as_ref().map(ToString::to_string).unwrap_or_default();
    Some(format!("{text} {unit}").trim().to_lowercase())
}

fn milliseconds(text: &str) -> Option<i64> {
    let duration = text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    i64::try_from(duration.as_millis()).ok().filter(|_| duration.subsec_nanos() % 1_000_000 == 0)
}
