//! Arithmetic on shapes that contain the batch size, resolved when a columnar program is compiled.
//!
//! Exported graphs often compute the target of a reshape, such as `batch * heads`, from the shape of an
//! input. The batch size is unknown at compile time, so `Rows(n)` stands for `n` times the batch size.

use crate::columnar::Term::{self, Constant, Rows};

/// Applies an integer operator; none unless the result is a constant or a multiple of the batch size.
pub(super) fn combine(operator: &str, left: Term, right: Term) -> Option<Term> {
    let rows =
        |factor: f64| (factor >= 1.0 && f64::from(factor as u32) == factor).then_some(Rows(factor as u32));
    // Adding 0.0 turns a negative zero, which integers do not have, into zero.
    let small = |value: f64| (value.abs() < u32::MAX.into()).then_some(Constant(value.trunc() + 0.0));

    match (operator, left, right) {
        ("Mul", Rows(factor), Constant(by)) | ("Mul", Constant(by), Rows(factor)) => {
            rows(f64::from(factor) * by)
        }
        ("Mul", Constant(a), Constant(b)) => small(a * b),
        ("Div", Rows(factor), Constant(by)) => rows(f64::from(factor) / by),
        ("Div", Rows(a), Rows(b)) => small((a / b).into()),
        ("Div", Constant(a), Constant(b)) => small(a / b),
        // A batch has at least one row, so its size never equals 0 or -1.
        ("Equal", Rows(_), Constant(other)) | ("Equal", Constant(other), Rows(_)) if other < 1.0 => {
            Some(Constant(0.0))
        }
        ("Equal", Rows(_), Rows(_)) | ("Equal", Constant(_), Constant(_)) => {
            Some(Constant((left == right).into()))
        }
        _ => None,
    }
}
