//! Strict evaluation of SQL expressions, in which missing values propagate. It is used for the rules that
//! decide a row's outcome, such as `approve` or `decline`, and for the argument of `MISSING`.
//!
//! A value is *missing* if it should be there but could not be had, such as a late score. Ordinary evaluation
//! reads it as null, so the rule `score > 0.9` would simply not match, and a payment would be approved
//! because its model was late. In strict evaluation the rule has no result instead, and the decision falls
//! back.
//!
//! A missing value is a [`Fault::Missing`], so it passes through every operator and function as an error
//! does. Only `AND`, `OR` and a branch of `CASE` that is not taken can make it irrelevant:
//! `score > 0.9 OR amount > 1000` is true for a large amount, whatever the score is. This is Kleene's strong
//! logic: a result that is not a fault is the same for all values that the missing ones could have had.

use super::{
    RowInput, Value,
    eval::{Fault, apply, eval, test_general, test_threshold},
    node::Node,
    scope::Stored,
};

/// Evaluates `node`, and fails with [`Fault::Missing`] if it is a column whose value is missing, or if it
/// gives NaN.
pub(super) fn eval_strictly<'v>(node: &'v Node, row_input: &RowInput<'v>) -> Result<Value<'v>, Fault> {
    if let Node::Column(column) = node
        && let Stored::Row(row) = &row_input.value
        && row.lacks(*column)
    {
        return Err(Fault::Missing);
    }

    match apply(node, row_input)? {
        Value::Float(number) if number.is_nan() => Err(Fault::Missing),
        value => Ok(value),
    }
}

/// `MISSING(node)`.
pub(super) fn is_missing(node: &Node, row_input: &RowInput<'_>) -> Result<bool, Fault> {
    match eval(node, &row_input.strict()) {
        Ok(_) => Ok(false),
        Err(Fault::Missing) => Ok(true),
        Err(fault) => Err(fault),
    }
}

/// Whether a condition is true, as opposed to false or null.
///
/// This can be known where the value of the condition is not. `NULL AND x` is false or null depending on `x`,
/// but it is not true even if `x` is missing.
#[inline]
pub(super) fn is_true(condition: &Node, row_input: &RowInput<'_>) -> Result<bool, Fault> {
    has_truth(condition, true, row_input)
}

/// Whether the condition `node` has the value `truth`. A null has neither value.
#[inline(always)]
fn has_truth(node: &Node, truth: bool, row_input: &RowInput<'_>) -> Result<bool, Fault> {
    match test_threshold(node, row_input) {
        Some(found) => Ok(found == truth),
        None => has_truth_general(node, truth, row_input),
    }
}

/// [`has_truth`] without its fast path.
fn has_truth_general(node: &Node, truth: bool, row_input: &RowInput<'_>) -> Result<bool, Fault> {
    match (node, truth) {
        (Node::Not(operand), _) => has_truth(operand, !truth, row_input),
        // `OR` is true if any operand is true, and `AND` is false if any is false.
        (Node::Or(operands), true) | (Node::And(operands), false) => {
            any(operands, row_input, |operand| has_truth(operand, truth, row_input))
        }
        // `AND` is true if all operands are true, and `OR` is false if all are false.
        (Node::And(operands), true) | (Node::Or(operands), false) => {
            let any_differs = any(operands, row_input, |operand| Ok(!has_truth(operand, truth, row_input)?))?;
            Ok(!any_differs)
        }
        _ => Ok(test_general(node, row_input)? == Some(truth)),
    }
}

/// Whether any operand of `AND` or `OR` decides the result. It stops at the first that does.
///
/// In strict evaluation, the fault of an operand is deferred, and is returned only if no later operand
/// decides. An exhausted step budget (the limit on the work for a row) ends the evaluation at once.
#[inline]
pub(super) fn any(
    operands: &[Node],
    row_input: &RowInput<'_>,
    mut decides: impl FnMut(&Node) -> Result<bool, Fault>,
) -> Result<bool, Fault> {
    let mut deferred = None;
    for operand in operands {
        match decides(operand) {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            // `Missing` replaces an earlier fault. The missing operand might have decided the result, so an
            // enclosing `TRY` must not get a fault that it would turn into null.
            Err(Fault::Missing) => deferred = Some(Fault::Missing),
            Err(fault) if row_input.is_strict && fault != Fault::Steps => deferred = deferred.or(Some(fault)),
            Err(fault) => return Err(fault),
        }
    }

    match deferred {
        Some(fault) => Err(fault),
        None => Ok(false),
    }
}

/// Checks the operands that `COALESCE`, `IN` or `BETWEEN` has skipped because it knew its result.
///
/// In strict evaluation, these operations are missing if any of their operands is. So this fails if a skipped
/// operand is missing, or if the step budget does not suffice to tell. Other faults of a skipped operand are
/// ignored.
pub(super) fn check_skipped<'n>(
    operands: impl IntoIterator<Item = &'n Node>,
    row_input: &RowInput<'_>,
) -> Result<(), Fault> {
    if !row_input.is_strict {
        return Ok(());
    }

    for operand in operands {
        if matches!(operand, Node::Constant(_)) {
            continue;
        }
        if let Err(fault @ (Fault::Missing | Fault::Steps)) = eval(operand, row_input) {
            return Err(fault);
        }
    }
    Ok(())
}
