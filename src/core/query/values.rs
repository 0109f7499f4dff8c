//! Evaluates the expressions of a query. A byte that is copied costs a step, which bounds the memory that one row can add.

use crate::expr::{Expr, Select, Source, Value};
use embergrid_base::{
    row::{Kind, MAX_ROW_BYTES, Scalar, tuple},
    types::{Error, Result},
};

/// The longest row of a result, in bytes.
pub const MAX_RESULT_ROW_BYTES: usize = 2 * MAX_ROW_BYTES;

/// The value as aggregates, groups and order see it: NaN is null, and -0 is 0.
#[inline]
pub(super) fn normalized<'v>(expr: &'v Expr, source: &Source<'v>) -> Result<Value<'v>> {
    Ok(match expr.eval(source)? {
        Value::Float(number) if number.is_nan() => Value::Null,
        Value::Float(number) => Value::Float(number + 0.0),
        value => {
            source.steps().spend(value.as_bytes().map_or(0, <[u8]>::len) as u64);
            value
        }
    })
}

/// The row of the result, as a tuple.
pub(super) fn project(select: &Select, source: &Source<'_>) -> Result<Vec<u8>> {
    // A number takes nine bytes.
    let mut row = Vec::with_capacity(12 * select.outputs.len());
    for (column, expr) in &select.outputs {
        match (column.kind, expr.eval(source)?) {
            (Kind::F32, Value::Float(number)) => tuple::push(&mut row, Scalar::F32(number as f32)),
            (_, value) => tuple::push(&mut row, value.scalar()),
        }
        if row.len() > MAX_RESULT_ROW_BYTES {
            return Err(Error::invalid(format!(
                "a row of the result exceeds the limit of {MAX_RESULT_ROW_BYTES} bytes"
            ))
            .hint("select fewer long values"));
        }
    }
    source.steps().spend(row.len() as u64);
    Ok(row)
}
