//! Type rules for `+`, `-`, `*`, `/` and `%`, on numbers and on times.
//!
//! Times and intervals are held as milliseconds, so arithmetic on them compiles to arithmetic on numbers. The
//! types decide which combinations are allowed, and where days have to be scaled to milliseconds.

use embergrid_types::{Error, Result};
use sqlparser::ast::Expr;

use super::{Compiler, Typed, at, converted, fields, folded, widened};
use crate::expr::{
    calendar::DAY_MS,
    cast::Target,
    node::{
        Node,
        Operator::{self, Add, Divide, Multiply, Subtract},
    },
    value::{Type, Value},
};

impl Compiler<'_> {
    pub(super) fn arithmetic(&self, op: Operator, left: &Expr, right: &Expr, depth: usize) -> Result<Typed> {
        // An interval with months has no fixed length in milliseconds, and cannot be compiled on its own. So
        // `time + INTERVAL '1 month'` is recognised before the operands are compiled.
        if let Some(shifted) = self.shifted(op, left, right, depth)? {
            return Ok(shifted);
        }

        // The fields of a connector's record have no declared types, and take theirs from the other operand.
        let operands = fields::for_arithmetic(op, [self.expr(left, depth)?, self.expr(right, depth)?]);
        let a = operands[0].1;
        let b = operands[1].1;
        let has_time = a.is_time() || b.is_time();
        let compiled = if has_time { of_times(op, operands) } else { of_numbers(op, operands) };
        if let Some(typed) = compiled {
            return Ok(typed);
        }

        let mut error = Error::invalid(format!("arithmetic is not defined for {a} and {b}{}", at(left)));
        if has_time {
            error =
                error.hint("add or subtract an interval, as INTERVAL '7 days' or n * INTERVAL '1 second'");
        }
        Err(error)
    }
}

/// Builds an operation with a result of the type `result`, and folds it if both operands are constant.
pub(super) fn operation(left: Node, op: Operator, right: Node, result: Type) -> Typed {
    (folded(Node::Arithmetic { op, left: left.boxed(), right: right.boxed(), result }), result)
}

/// Compiles an operation of which at least one operand is a time; `None` if it is not defined.
fn of_times(op: Operator, [(left, a), (right, b)]: [Typed; 2]) -> Option<Typed> {
    let day = Node::Constant(Value::Int(DAY_MS));
    Some(match (a, op, b) {
        // Addition commutes, so the arms below need only handle a time on the left.
        (_, Add, _) if !a.is_time() => return of_times(op, [(right, b), (left, a)]),
        (Type::Date, Subtract, Type::Date) => {
            let (millis, _) = operation(left, op, right, Type::Interval);
            operation(millis, Divide, day, Type::Days)
        }
        (_, Subtract, _) if a.fits(Type::Timestamp) && b.is_time() => {
            operation(left, op, right, Type::Interval)
        }
        // An integer beside a date is a number of days.
        (Type::Date, Add | Subtract, Type::Int | Type::Whole | Type::Days) => {
            let (millis, _) = operation(right, Multiply, day, Type::Interval);
            operation(left, op, millis, Type::Date)
        }
        (_, Add | Subtract, Type::Interval | Type::Null) => operation(left, op, right, a.with_time_of_day()),
        (_, Add | Subtract, Type::FloatInterval) => {
            operation(left, op, converted(right, b, Target::BIGINT), a.with_time_of_day())
        }
        _ => return None,
    })
}

/// Compiles an operation on numbers or intervals; `None` if it is not defined.
fn of_numbers(op: Operator, [(left, a), (right, b)]: [Typed; 2]) -> Option<Typed> {
    let result = result_type(a, op, b)?;

    // Two integers can have a float as their result, as in `sum(x) / 2`. One of them is then cast, so that
    // the division keeps its fraction.
    let may_be_integer = |operand: Type| operand.base() == Type::Int || operand == Type::Number;
    let left = if may_be_integer(a) && may_be_integer(b) { widened(left, a, result) } else { left };
    Some(operation(left, op, right, result))
}

/// The type of `a op b`, where the operands may have a unit: milliseconds for an interval, or days.
fn result_type(a: Type, op: Operator, b: Type) -> Option<Type> {
    if !matches!(op, Multiply | Divide) {
        return number_type(a, op, b);
    }

    let unitless =
        |operand: Type| if operand.is_interval() || operand == Type::Days { operand.base() } else { operand };
    let number = number_type(unitless(a), op, unitless(b))?;

    // An interval that is multiplied or divided by a number stays an interval. Any other product or quotient,
    // such as the ratio of two intervals, is a plain number.
    let scales_interval =
        matches!((a.is_interval(), op, b.is_interval()), (true, _, false) | (false, Multiply, true));
    if scales_interval { Type::Interval.join(number) } else { Some(number) }
}

/// The type of `a op b`, which is usually the common type of the operands; `None` if that is not numeric.
fn number_type(a: Type, op: Operator, b: Type) -> Option<Type> {
    if let (Type::Decimal(a_scale), Multiply, Type::Decimal(b_scale)) = (a, op, b) {
        return Some(Type::Decimal(a_scale.saturating_add(b_scale)));
    }

    let common = a.join(b)?;
    if !common.is_numeric() && common != Type::Null {
        return None;
    }
    Some(match common {
        // `Whole` is an integer whose quotients keep their fraction, and `Number` may be an integer or a
        // float.
        Type::Whole | Type::Decimal(_) | Type::Number if op == Divide => Type::Float,
        Type::Single if a != b => Type::Float,
        _ => common,
    })
}
