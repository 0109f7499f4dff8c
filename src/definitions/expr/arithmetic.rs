//! The values of `+`, `-`, `*`, `/` and `%`.

use embergrid_types::Timestamp;

use super::{
    calendar, decimal,
    eval::Fault,
    node::Operator,
    value::{Type, Value},
};

/// `left op right`, of the type `result`; null if either is.
#[inline]
pub(super) fn arithmetic(
    op: Operator,
    left: &Value<'_>,
    right: &Value<'_>,
    result: Type,
) -> Result<Value<'static>, Fault> {
    match (left, right) {
        (Value::Int(left), Value::Int(right)) => integers(op, *left, *right).map(Value::Int),
        (Value::Timestamp(left), Value::Timestamp(right)) => integers(op, left.0, right.0).map(Value::Int),
        (Value::Timestamp(at), Value::Int(millis)) => {
            calendar::in_range(Timestamp(integers(op, at.0, *millis)?)).map(Value::Timestamp)
        }
        _ => Ok(match (left.as_f64(), right.as_f64()) {
            (Some(left), Some(right)) => Value::Float(match (result, op) {
                (Type::Single, _) => f64::from(floats(op, left, right) as f32),
                (Type::Decimal(_), Operator::Remainder) if right == 0.0 => return Err(Fault::DivisionByZero),
                (Type::Decimal(scale), Operator::Remainder) => decimal::remainder(left, right, scale),
                (Type::Decimal(scale), _) => decimal::exact(floats(op, left, right), scale),
                _ => floats(op, left, right),
            }),
            _ => Value::Null,
        }),
    }
}

#[inline]
pub(super) fn integers(op: Operator, left: i64, right: i64) -> Result<i64, Fault> {
    match op {
        Operator::Add => left.checked_add(right),
        Operator::Subtract => left.checked_sub(right),
        Operator::Multiply => left.checked_mul(right),
        Operator::Divide | Operator::Remainder if right == 0 => return Err(Fault::DivisionByZero),
        Operator::Divide => left.checked_div(right),
        Operator::Remainder => Some(left.wrapping_rem(right)),
    }
    .ok_or(Fault::Overflow)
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
