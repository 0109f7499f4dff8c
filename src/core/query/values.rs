//! Evaluates the expressions of a query for one row or group: as keys and arguments of aggregates, or as
//! columns of the result.
//!
//! Each row has a budget of work, which is counted in *steps*. Each byte that is copied costs one step, so
//! the budget also bounds the memory that one row can add.

use embergrid_base::row::{Kind, MAX_ROW_BYTES, Scalar, tuple};
use embergrid_definitions::expr::{Expr, RowInput, Select};
use embergrid_types::{Error, Result};

/// The longest row of a result, in bytes.
pub const MAX_RESULT_ROW_BYTES: usize = 2 * MAX_ROW_BYTES;

/// Evaluates an expression, and passes its [`normalized`] value to `take`.
#[inline(always)]
pub(super) fn with_normalized<T>(
    expr: &Expr,
    row_input: &RowInput<'_>,
    take: impl FnOnce(Scalar<'_>) -> T,
) -> Result<T> {
    expr.with_scalar(row_input, |value| {
        let bytes = match value {
            Scalar::Str(text) => text.len(),
            Scalar::Bytes(bytes) => bytes.len(),
            _ => 0,
        };
        row_input.steps().spend(bytes as u64);

        take(normalized(value))
    })
}

/// A value as aggregates, groups and order see it: NaN is null, and -0 is 0.
#[inline(always)]
pub(super) fn normalized(value: Scalar<'_>) -> Scalar<'_> {
    match value {
        Scalar::F64(number) if number.is_nan() => Scalar::Null,
        // Adding zero turns -0 into 0. The two are equal, but would be encoded as different keys.
        Scalar::F64(number) => Scalar::F64(number + 0.0),
        value => value,
    }
}

/// Evaluates the select list, and returns the row of the result as a *tuple*: its values one after another,
/// each with its type.
pub(super) fn project(select: &Select, row_input: &RowInput<'_>) -> Result<Vec<u8>> {
    // A number takes nine bytes, so a row of numbers fits without growing.
    let mut row = Vec::with_capacity(12 * select.outputs.len());
    for (column, expr) in &select.outputs {
        expr.with_scalar(row_input, |value| match (column.kind, value) {
            // Expressions compute with 64 bits, but an `f32` column is returned in its own type.
            (Kind::F32, Scalar::F64(number)) => tuple::push(&mut row, Scalar::F32(number as f32)),
            (_, value) => tuple::push(&mut row, value),
        })?;

        if row.len() > MAX_RESULT_ROW_BYTES {
            return Err(Error::invalid(format!(
                "a row of the result exceeds the limit of {MAX_RESULT_ROW_BYTES} bytes"
            ))
            .hint("select fewer long values"));
        }
    }

    row_input.steps().spend(row.len() as u64);
    Ok(row)
}
