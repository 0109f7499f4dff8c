//! The types of `+`, `-`, `*`, `/` and `%`.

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
        if let Some(shifted) = self.shifted(op, left, right, depth)? {
            return Ok(shifted);
        }
        let operands = fields::for_arithmetic(op, [self.expr(left, depth)?, self.expr(right, depth)?]);
        let a = operands[0].1;
        let b = operands[1].1;
        let has_time = a.is_time() || b.is_time();
        let typed = if has_time { of_times(op, operands) } else { of_numbers(op, operands) };
        typed.ok_or_else(|| {
            let error = Error::invalid(format!("arithmetic is not defined for {a} and {b}{}", at(left)));
            match has_time {
                true => {
                    error.hint("add or subtract an interval, as INTERVAL '7 days' or n * INTERVAL '1 second'")
                }
                false => error,
            }
        })
    }
}

pub(super) fn operation(left: Node, op: Operator, right: Node, result: Type) -> Typed {
    (folded(Node::Arithmetic { op, left: left.boxed(), right: right.boxed(), result }), result)
}

fn of_times(op: Operator, [(left, a), (right, b)]: [Typed; 2]) -> Option<Typed> {
    let day = Node::Constant(Value::Int(DAY_MS));
    Some(match (a, op, b) {
        (_, Add, _) if !a.is_time() => return of_times(op, [(right, b), (left, a)]),
        (Type::Date, Subtract, Type::Date) => {
            operation(operation(left, op, right, Type::Interval).0, Divide, day, Type::Days)
        }
        (_, Subtract, _) if a.fits(Type::Timestamp) && b.is_time() => {
            operation(left, op, right, Type::Interval)
        }
        (Type::Date, Add | Subtract, Type::Int | Type::Whole | Type::Days) => {
            operation(left, op, operation(right, Multiply, day, Type::Interval).0, Type::Date)
        }
        (_, Add | Subtract, Type::Interval | Type::Null) => operation(left, op, right, a.with_time_of_day()),
        (_, Add | Subtract, Type::FloatInterval) => {
            operation(left, op, converted(right, b, Target::BIGINT), a.with_time_of_day())
        }
        _ => return None,
    })
}

fn of_numbers(op: Operator, [(left, a), (right, b)]: [Typed; 2]) -> Option<Typed> {
    let result = result_type(a, op, b)?;
    let may_be_integer = |of: Type| of.base() == Type::Int || of == Type::Number;
    let left = if may_be_integer(a) && may_be_integer(b) { widened(left, a, result) } else { left };
    Some(operation(left, op, right, result))
}

fn result_type(a: Type, op: Operator, b: Type) -> Option<Type> {
    if !matches!(op, Multiply | Divide) {
        return number_type(a, op, b);
    }
    let unitless = |of: Type| if of.is_interval() || of == Type::Days { of.base() } else { of };
    let number = number_type(unitless(a), op, unitless(b))?;
    let scales_interval =
        matches!((a.is_interval(), op, b.is_interval()), (true, _, false) | (false, Multiply, true));
    if scales_interval { Type::Interval.join(number) } else { Some(number) }
}

fn number_type(a: Type, op: Operator, b: Type) -> Option<Type> {
    if let (Type::Decimal(a), Multiply, Type::Decimal(b)) = (a, op, b) {
        return Some(Type::Decimal(a.saturating_add(b)));
    }
    Some(match a.join(b).filter(|both| both.is_numeric() || *both == Type::Null)? {
        Type::Whole | Type::Decimal(_) | Type::Number if op == Divide => Type::Float,
        Type::Single if a != b => Type::Float,
        both => both,
    })
}
