//! Strict evaluation, in which missing values propagate: that of rules, and of the argument of `MISSING`.
//!
//! A missing value is a [`Fault::Missing`], so it passes through every operator and function as an error
//! does. Only `AND`, `OR` and a branch of `CASE` that is not taken can make it irrelevant. This is Kleene's
//! strong logic: a result that is not a fault is the same for all values that the missing ones could have
//! had.

use super::{
    Source, Value,
    eval::{Fault, apply, eval, test_general, test_threshold},
    node::Node,
    scope::Stored,
};

/// The value of `node`, unless it is a column that the row lacks, or NaN.
pub(super) fn eval_strictly<'v>(node: &'v Node, source: &Source<'v>) -> Result<Value<'v>, Fault> {
    if matches!((node, &source.value), (Node::Column(at), Stored::Row(row)) if row.lacks(*at)) {
        return Err(Fault::Missing);
    }
    match apply(node, source)? {
        Value::Float(number) if number.is_nan() => Err(Fault::Missing),
        value => Ok(value),
    }
}

/// `MISSING(node)`.
pub(super) fn is_missing(node: &Node, source: &Source<'_>) -> Result<bool, Fault> {
    match eval(node, &source.strict()) {
        Err(Fault::Missing) => Ok(true),
        other => other.map(|_| false),
    }
}

/// Whether a condition is true. `NULL AND x` is not, whatever `x` is, although its value depends on `x`.
#[inline]
pub(super) fn is_true(condition: &Node, source: &Source<'_>) -> Result<bool, Fault> {
    has_truth(condition, true, source)
}

#[inline(always)]
fn has_truth(node: &Node, truth: bool, source: &Source<'_>) -> Result<bool, Fault> {
    match test_threshold(node, source) {
        Some(found) => Ok(found == truth),
        None => has_truth_general(node, truth, source),
    }
}

fn has_truth_general(node: &Node, truth: bool, source: &Source<'_>) -> Result<bool, Fault> {
    match (node, truth) {
        (Node::Not(of), _) => has_truth(of, !truth, source),
        (Node::Or(of), true) | (Node::And(of), false) => any(of, source, |of| has_truth(of, truth, source)),
        (Node::And(of), true) | (Node::Or(of), false) => {
            Ok(!any(of, source, |of| Ok(!has_truth(of, truth, source)?))?)
        }
        _ => Ok(test_general(node, source)? == Some(truth)),
    }
}

/// Whether any operand of `AND` or `OR` decides it. In strict evaluation, such an operand overrides the
/// faults of earlier ones.
#[inline]
pub(super) fn any(
    operands: &[Node],
    source: &Source<'_>,
    mut decides: impl FnMut(&Node) -> Result<bool, Fault>,
) -> Result<bool, Fault> {
    let mut undecided = Ok(false);
    for operand in operands {
        match decides(operand) {
            Ok(false) => {}
            // A missing operand might have decided, so `TRY` must not see another fault in its place.
            Err(Fault::Missing) => undecided = Err(Fault::Missing),
            Err(fault) if source.is_strict && fault != Fault::Steps => undecided = undecided.and(Err(fault)),
            decided => return decided,
        }
    }
    undecided
}

/// In strict evaluation, fails if one of the operands that a short circuit has skipped is missing, or if the
/// steps do not suffice to tell.
pub(super) fn check_skipped<'n>(
    operands: impl IntoIterator<Item = &'n Node>,
    source: &Source<'_>,
) -> Result<(), Fault> {
    if !source.is_strict {
        return Ok(());
    }
    for node in operands.into_iter().filter(|node| !matches!(node, Node::Constant(_))) {
        if let Err(fault @ (Fault::Missing | Fault::Steps)) = eval(node, source) {
            return Err(fault);
        }
    }
    Ok(())
}
