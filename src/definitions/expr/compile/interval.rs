//! Intervals. One of a fixed length is an integer of milliseconds, as the difference of two timestamps is.
//! One with months has no value of its own, and only shifts a time.

use embergrid_types::{Error, Result};
use jiff::{Span, SpanRelativeTo};
use sqlparser::ast::{BinaryOperator, CastKind, DataType, DateTimeField, Expr, Interval, UnaryOperator};

use super::{Compiler, Typed, arithmetic::operation, at, folded};
use crate::expr::{
    function::Function,
    node::{Node, Operator},
    record::Demand,
    value::{Type, Value},
};

/// The parts of an interval. Both have the same sign.
#[derive(Clone, Copy)]
struct Length {
    months: i64,
    millis: i64,
}

/// An interval with months, times a factor.
struct Shift<'t> {
    length: Length,
    factor: Option<&'t Expr>,
}

impl Compiler<'_> {
    /// `INTERVAL '..'` or `'..'::INTERVAL` as a value.
    pub(super) fn interval(&self, tree: &Expr, depth: usize) -> Result<Typed> {
        match self.length(tree, depth)? {
            Some(Length { months: 0, millis }) => Ok((Node::Constant(Value::Int(millis)), Type::Interval)),
            Some(_) => Err(Error::invalid(format!("months and years have no fixed length{}", at(tree)))
                .hint("add them to a time or subtract them, as in `time > now() - INTERVAL '1 month'`")),
            None => Err(unsupported(tree)),
        }
    }

    /// A time plus or minus an interval with months; `None` for other arithmetic.
    pub(super) fn shifted(
        &self,
        op: Operator,
        left: &Expr,
        right: &Expr,
        depth: usize,
    ) -> Result<Option<Typed>> {
        let (time, shift) = match op {
            Operator::Add | Operator::Subtract if let Some(shift) = self.shift(right, depth)? => {
                (left, shift)
            }
            Operator::Add if let Some(shift) = self.shift(left, depth)? => (right, shift),
            _ => return Ok(None),
        };
        let (node, from) = self.operand(time, Demand::Time, depth)?;
        if !from.fits(Type::Timestamp) {
            return Err(Error::invalid(format!("months are added to a time, not to {from}{}", at(time))));
        }
        let sign = if op == Operator::Add { 1 } else { -1 };
        let mut months = Node::Constant(Value::Int(sign * shift.length.months));
        if let Some(factor) = shift.factor {
            months = operation(self.months_factor(factor, depth)?, Operator::Multiply, months, Type::Int).0;
        }
        let (node, result) = Function::AddMonths.of([node, months], from.with_time_of_day());
        Ok(Some(match shift.length.millis {
            0 => (node, result),
            millis => operation(folded(node), op, Node::Constant(Value::Int(millis)), result),
        }))
    }

    fn months_factor(&self, tree: &Expr, depth: usize) -> Result<Node> {
        match self.operand(tree, Demand::Integer, depth)? {
            (node, Type::Int | Type::Whole | Type::Null) => Ok(node),
            (_, other) => Err(Error::invalid(format!(
                "months are multiplied by an integer, not by {other}{}",
                at(tree)
            ))),
        }
    }

    /// Recognises an interval with months, with a sign or a factor.
    fn shift<'t>(&self, tree: &'t Expr, depth: usize) -> Result<Option<Shift<'t>>> {
        let with_months =
            |tree| self.length(tree, depth).map(|length| length.filter(|length| length.months != 0));
        let (length, factor) = match tree {
            Expr::Nested(inner) => return self.shift(inner, depth),
            Expr::BinaryOp { left, op: BinaryOperator::Multiply, right } => match with_months(left)? {
                None => (with_months(right)?, Some(&**left)),
                length => (length, Some(&**right)),
            },
            _ => (with_months(tree)?, None),
        };
        Ok(length
            .filter(|length| factor.is_none() || length.millis == 0)
            .map(|length| Shift { length, factor }))
    }

    /// The length of an interval, which may be negated; `None` for any other tree.
    fn length(&self, tree: &Expr, depth: usize) -> Result<Option<Length>> {
        let text = match tree {
            Expr::Nested(inner) => return self.length(inner, depth),
            Expr::UnaryOp { op: UnaryOperator::Minus, expr } => {
                let negated = |Length { months, millis }| Length { months: -months, millis: -millis };
                return Ok(self.length(expr, depth)?.map(negated));
            }
            Expr::Interval(Interval {
                value, leading_field, leading_precision, last_field: None, ..
            }) => {
                let unit = leading_field.as_ref();
                let keeps_fraction =
                    matches!(unit, None | Some(DateTimeField::Second)) && leading_precision.is_none();
                text(self.expr(value, depth)?, unit, keeps_fraction)
            }
            Expr::Cast {
                kind: CastKind::Cast | CastKind::DoubleColon,
                expr,
                data_type: DataType::Interval { fields: None, precision: None },
                ..
            } => text(self.expr(expr, depth)?, None, true),
            _ => return Ok(None),
        };
        text.and_then(|text| parse(&text)).map(Some).ok_or_else(|| unsupported(tree))
    }
}

/// The constant, followed by its unit if that stands outside of the quotes.
fn text((value, _): Typed, unit: Option<&DateTimeField>, keeps_fraction: bool) -> Option<String> {
    let text = match value {
        Node::Constant(Value::Str(text)) => text.into_owned(),
        Node::Constant(Value::Int(number)) => number.to_string(),
        Node::Constant(Value::Float(number)) => number.to_string(),
        _ => return None,
    };
    // SQL drops the fraction of `'1.5' HOUR`, and applies a sign to the first part alone. jiff does neither.
    let has_parts = text.trim_start_matches(|char: char| !char.is_alphabetic()).contains(char::is_numeric);
    if text.contains('.') && !keeps_fraction || text.contains('-') && has_parts {
        return None;
    }
    let unit = unit.map(ToString::to_string).unwrap_or_default();
    Some(format!("{text} {unit}").trim().to_lowercase())
}

fn parse(text: &str) -> Option<Length> {
    let span = text.parse::<Span>().ok()?;
    let months = 12 * i64::from(span.get_years()) + i64::from(span.get_months());
    let rest = span.years(0).months(0).to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    let millis = i64::try_from(rest.as_millis()).ok().filter(|_| rest.subsec_nanos() % 1_000_000 == 0)?;
    Some(Length { months, millis })
}

fn unsupported(tree: &Expr) -> Error {
    Error::invalid(format!("this interval is not supported{}", at(tree))).hint(
        "write a constant such as INTERVAL '30 days' or INTERVAL '30' DAY, in whole units from milliseconds to years, with a sign before INTERVAL; or n * INTERVAL '1 day'",
    )
}
