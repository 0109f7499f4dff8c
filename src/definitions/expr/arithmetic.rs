//! Evaluates `+`, `-`, `*`, `/` and `%`, for the interpreter and for compiled programs.
//!
//! Integer arithmetic is checked: an overflow or a division by zero is an error. Floats follow IEEE 754.
//! Values of the types `f32` and decimal are computed as `f64`, and then rounded to their type.

use embergrid_types::Timestamp;

use super::{
    calendar, decimal,
    eval::Fault,
    node::Operator,
    value::{Type, Value},
};

/// Computes `left op right`, whose static type is `result`. It is null if an operand is.
#[inline]
pub(super) fn arithmetic(
    op: Operator,
    left: &Value<'_>,
    right: &Value<'_>,
    result: Type,
) -> Result<Value<'static>, Fault> {
    match (left, right) {
        (Value::Int(left), Value::Int(right)) => integers(op, *left, *right).map(Value::Int),
        // The difference of two times is an interval, which is a number of milliseconds.
        (Value::Timestamp(left), Value::Timestamp(right)) => integers(op, left.0, right.0).map(Value::Int),
        (Value::Timestamp(time), Value::Int(millis)) => {
            let shifted = Timestamp(integers(op, time.0, *millis)?);
            calendar::in_range(shifted).map(Value::Timestamp)
        }
        _ => {
            let (Some(left), Some(right)) = (left.as_f64(), right.as_f64()) else {
                return Ok(Value::Null);
            };
            let number = match (result, op) {
                (Type::Single, _) => f64::from(floats(op, left, right) as f32),
                (Type::Decimal(_), Operator::Remainder) if right == 0.0 => return Err(Fault::DivisionByZero),
                (Type::Decimal(scale), Operator::Remainder) => decimal::remainder(left, right, scale),
                (Type::Decimal(scale), _) => decimal::exact(floats(op, left, right), scale),
                _ => floats(op, left, right),
            };
            Ok(Value::Float(number))
        }
    }
}

#[inline]
pub(super) fn integers(op: Operator, left: i64, right: i64) -> Result<i64, Fault> {
    let result = match op {
        Operator::Add => left.checked_add(right),
        Operator::Subtract => left.checked_sub(right),
        Operator::Multiply => left.checked_mul(right),
        Operator::Divide | Operator::Remainder if right == 0 => return Err(Fault::DivisionByZero),
        Operator::Divide => left.checked_div(right),
        // `i64::MIN % -1` is 0, but `checked_rem` would report an overflow.
        Operator::Remainder => Some(left.wrapping_rem(right)),
    };
    result.ok_or(Fault::Overflow)
}

#[inline]
pub(super) fn floats(op: Operator, left: f64, right: f64) -> f64 {
    match op {
        Operator::Add => left + right,
        Operator::Subtract => left - right,
        Operator::Multiply => left * right,
        Operator::Divide => left / right,
        Operator::Remainder => left % right,
    }
}
