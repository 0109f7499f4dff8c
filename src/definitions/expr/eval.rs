//! The interpreter: evaluates a type-checked tree of [`Node`]s on one row.
//!
//! [`eval`] computes a value, and [`test()`] a condition, in SQL's three-valued logic. The compiler has
//! checked the types, so an operand of an unexpected type can only be null. The `row_input` argument carries
//! the row, its key, and the step budget that bounds the work for the row. The fixed cost of every node is
//! paid before evaluation begins, so the code here spends steps only for work that grows with the length of a
//! text.
//!
//! Rules, the conditions that decide a row's outcome such as `decline`, are evaluated in *strict* mode. In
//! it, a missing value (one that should be there but could not be had, such as a late score) is an error and
//! not a null. The module [`missing`] implements that mode.
//!
//! The expressions that run for every write are compiled to register code instead (module `program`). That
//! must give the same values and errors as this file, and spend the same steps.

use std::{borrow::Cow, cmp::Ordering};

use embergrid_base::row::{ListRef, MAX_ROW_BYTES, Scalar};
use embergrid_types::{Error, KeyRef, WrongUnit, shown_name};

use super::{
    arithmetic::arithmetic,
    function::Function,
    function_table::epoch_function,
    list, missing,
    node::{Comparand, Comparison, Junction, Node},
    scope::{RowInput, Stored, check_length},
    steps::MAX_ROW_STEPS,
    value::Value,
};

/// An evaluation error. It is cheap to create, because `TRY` may discard it: only [`Fault::explain`] formats
/// a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Overflow,
    DivisionByZero,
    /// A value cannot be cast. The text completes the message "a value is not ..".
    Cast(&'static str),
    /// A number that is cast to a timestamp is implausible as milliseconds, and probably has this unit.
    Unit(WrongUnit),
    /// An operation does not accept a value. The pair is the message and the hint, neither of which shows the
    /// value.
    Argument(&'static (&'static str, &'static str)),
    /// A text or bytes would be longer than a row may be.
    TooLong,
    /// The result depends on a [`missing`] value.
    Missing,
    /// The row's step budget is exhausted.
    Steps,
    /// The row is read with another schema than the expression was parsed for.
    Schema,
}

impl Fault {
    /// Whether an operation has failed on the values of the row. `TRY` catches these faults.
    pub(super) fn is_of_values(self) -> bool {
        !matches!(self, Fault::Missing | Fault::Steps | Fault::Schema)
    }

    /// The error for the user, which quotes the `text` of the expression.
    pub(super) fn explain(self, text: &str) -> Error {
        let text = shown_name(text);
        let what = match self {
            Fault::Overflow => "an integer overflows".to_owned(),
            Fault::DivisionByZero => "an integer is divided by zero".to_owned(),
            Fault::Cast(target) => format!("a value is not {target}"),
            Fault::Unit(wrong) => format!("a number {wrong}"),
            Fault::Argument((what, _)) => (*what).to_owned(),
            Fault::TooLong => format!("a string is longer than a row may be, {MAX_ROW_BYTES} bytes"),
            Fault::Missing => "a value is missing".to_owned(),
            Fault::Steps => format!("the work for one row exceeds the limit of {MAX_ROW_STEPS} steps"),
            Fault::Schema => {
                return Error::internal(format!("`{text}` was parsed for another schema than the row's"));
            }
        };

        let error = Error::invalid(format!("in `{text}` {what}"));
        match self {
            Fault::DivisionByZero => error.hint("NULLIF(divisor, 0) makes the result null instead"),
            Fault::Argument((_, hint)) => error.hint(*hint),
            Fault::Cast(_) => error.hint("TRY_CAST makes the result null instead"),
            Fault::Unit(WrongUnit(unit)) => {
                error.hint(format!("convert it with {}(..)", epoch_function(unit)))
            }
            Fault::Steps => error.hint(
                "use fewer operations on long strings: regular expressions, LIKE and string functions take \
                 the most steps",
            ),
            Fault::Overflow | Fault::TooLong | Fault::Missing | Fault::Schema => error,
        }
    }
}

/// The result of a condition; `None` is null.
pub(super) type Truth = Result<Option<bool>, Fault>;

/// The value of `node` for the row in `row_input`.
#[inline(always)]
pub(super) fn eval<'v>(node: &'v Node, row_input: &RowInput<'v>) -> Result<Value<'v>, Fault> {
    if row_input.is_strict { missing::eval_strictly(node, row_input) } else { apply(node, row_input) }
}

/// Applies the operation of `node` to its operands. This is [`eval`] without the checks that strict mode
/// makes of `node` itself.
pub(super) fn apply<'v>(node: &'v Node, row_input: &RowInput<'v>) -> Result<Value<'v>, Fault> {
    match node {
        Node::Constant(value) => Ok(value.borrowed()),
        Node::Column(column) => Ok(match row_input.value {
            Stored::Row(row) => row.value(*column).into(),
            Stored::Plain(_) | Stored::Group(_) | Stored::Record(_) => Value::Null,
        }),
        Node::Key { declared } => {
            // A key without a declared type reads as text, so its bytes have to be encoded in hexadecimal.
            // That costs 4 steps for each byte.
            if let (None, KeyRef::Bytes(key)) = (declared, row_input.key) {
                row_input.spend(4 * key.len())?;
            }
            Ok(Value::key(row_input.key, declared.is_some()))
        }
        Node::This => Ok(match row_input.value {
            Stored::Row(_) | Stored::Group(_) | Stored::Record(_) => Value::Null,
            Stored::Plain(bytes) => Value::Bytes(bytes.into()),
        }),
        Node::Slot(slot) => match row_input.value {
            Stored::Group(values) if let Some(value) = values.get(*slot) => Ok((*value).into()),
            Stored::Record(fields) if let Some(field) = fields.get(*slot) => field.read(),
            _ => Err(Fault::Schema),
        },
        Node::Attached(index) => row_input.attached.get(*index).map(Value::borrowed).ok_or(Fault::Schema),

        Node::Not(_) | Node::And(_) | Node::Or(_) | Node::Compare { .. } => {
            Ok(test(node, row_input)?.map_or(Value::Null, Value::Bool))
        }
        Node::IsNull { of: operand, negated } => {
            Ok(Value::Bool(is_null(&eval(operand, row_input)?) != *negated))
        }
        Node::IsMissing(operand) => missing::is_missing(operand, row_input).map(Value::Bool),
        Node::Is { of: operand, value, negated } => {
            let has_value = test(operand, row_input)? == Some(*value);
            Ok(Value::Bool(has_value != *negated))
        }
        Node::In { of: operand, list, negated } => {
            contained(&eval(operand, row_input)?, list, *negated, row_input)
        }
        Node::Between { of: operand, bounds, negated } => {
            let within = between(&eval(operand, row_input)?, bounds, row_input)?;
            Ok(within.map_or(Value::Null, |within| Value::Bool(within != *negated)))
        }

        Node::Try(operand) => match eval(operand, row_input) {
            Err(fault) if fault.is_of_values() => Ok(Value::Null),
            result => result,
        },
        Node::Case { branches, otherwise } => {
            for (condition, result) in branches {
                if missing::is_true(condition, row_input)? {
                    return eval(result, row_input);
                }
            }
            eval(otherwise, row_input)
        }
        Node::SimpleCase { of: operand, branches, otherwise } => {
            let value = eval(operand, row_input)?;
            for (comparand, result) in branches {
                if comparand.compared(Comparison::Equal, &value, row_input)? == Some(true) {
                    return eval(result, row_input);
                }
            }
            eval(otherwise, row_input)
        }
        Node::Coalesce(operands) => coalesce(operands, row_input),
        Node::NullIf { of: operand, equals } => {
            let value = eval(operand, row_input)?;
            let is_equal = equals[0].compared(Comparison::Equal, &value, row_input)? == Some(true);
            Ok(if is_equal { Value::Null } else { value })
        }
        Node::Extreme { of: operands, greatest } => extreme(operands, *greatest, row_input),

        Node::Arithmetic { op, left, right, result } => {
            arithmetic(*op, &eval(left, row_input)?, &eval(right, row_input)?, *result)
        }
        Node::Concat { of: parts, skips_nulls } => concat(parts, *skips_nulls, row_input),
        // Up to three arguments stay on the stack, so that the usual call allocates nothing.
        Node::Call { function, of: arguments, .. } => match arguments.as_slice() {
            [a] => function.call(&mut [eval(a, row_input)?], row_input),
            [a, b] => function.call(&mut [eval(a, row_input)?, eval(b, row_input)?], row_input),
            [a, b, c] => {
                function.call(&mut [eval(a, row_input)?, eval(b, row_input)?, eval(c, row_input)?], row_input)
            }
            many => call_with_many(function, many, row_input),
        },
    }
}

/// Calls a function with any number of arguments. It is not inlined, so that the stack frame of the recursive
/// [`apply`] stays small.
#[inline(never)]
fn call_with_many<'v>(
    function: &Function,
    arguments: &'v [Node],
    row_input: &RowInput<'v>,
) -> Result<Value<'v>, Fault> {
    let mut values = arguments.iter().map(|node| eval(node, row_input)).collect::<Result<Vec<_>, _>>()?;
    function.call(&mut values, row_input)
}

/// The value of a condition. Unlike [`eval`], it does not wrap the results of logic and comparisons in a
/// [`Value`].
#[inline(always)]
pub(super) fn test(node: &Node, row_input: &RowInput<'_>) -> Truth {
    match test_threshold(node, row_input) {
        Some(truth) => Ok(Some(truth)),
        None => test_general(node, row_input),
    }
}

/// [`test()`] without its fast path.
pub(super) fn test_general(node: &Node, row_input: &RowInput<'_>) -> Truth {
    match node {
        Node::Not(operand) => Ok(test(operand, row_input)?.map(|truth| !truth)),
        Node::And(operands) => test_junction(Junction::And, operands, row_input),
        Node::Or(operands) => test_junction(Junction::Or, operands, row_input),
        Node::Compare { op, left, right } => {
            compared(*op, &eval(left, row_input)?, &eval(right, row_input)?, row_input)
        }
        _ => match eval(node, row_input)? {
            Value::Bool(truth) => Ok(Some(truth)),
            _ => Ok(None),
        },
    }
}

/// The fast path for a comparison of a numeric column with a constant, such as `score > 0.9`, which is the
/// usual term of rules and filters. `None` if the general path must decide: for any other node, and for a
/// value that is null or missing.
#[inline(always)]
pub(super) fn test_threshold(node: &Node, row_input: &RowInput<'_>) -> Option<bool> {
    let Node::Compare { op, left, right } = node else { return None };
    let Stored::Row(row) = &row_input.value else { return None };
    let Node::Column(column) = **left else { return None };
    let Node::Constant(limit @ (Value::Int(_) | Value::Float(_))) = &**right else { return None };

    let order = match (row.float(column), limit) {
        (Some(number), _) => number.partial_cmp(&limit.as_f64()?)?,
        (None, Value::Int(limit)) if let Scalar::I64(number) = row.value(column) => number.cmp(limit),
        _ => return None,
    };

    // A missing value need not read as null: a computed column may hold a substitute for it.
    if row_input.is_strict && row.lacks(column) {
        return None;
    }
    Some(op.holds(order))
}

/// Evaluates the operands of `AND` or `OR` from the left, until one decides the result. If none does, the
/// result is null if an operand was.
fn test_junction(junction: Junction, operands: &[Node], row_input: &RowInput<'_>) -> Truth {
    let decisive = junction.decisive();
    let mut has_null = false;
    let is_decided = missing::any(operands, row_input, |operand| {
        let truth = test(operand, row_input)?;
        has_null |= truth.is_none();
        Ok(truth == Some(decisive))
    })?;

    if is_decided {
        Ok(Some(decisive))
    } else if has_null {
        Ok(None)
    } else {
        Ok(Some(!decisive))
    }
}

/// `value [NOT] IN (list)`. Without a match, the result is null if a comparison was: `1 IN (2, NULL)` is
/// null.
pub(super) fn contained(
    value: &Value<'_>,
    list: &[Comparand],
    negated: bool,
    row_input: &RowInput<'_>,
) -> Result<Value<'static>, Fault> {
    let mut has_null = false;
    for (index, comparand) in list.iter().enumerate() {
        match comparand.compared(Comparison::Equal, value, row_input)? {
            Some(true) => {
                missing::check_skipped(list[index + 1..].iter().map(|skipped| &skipped.node), row_input)?;
                return Ok(Value::Bool(!negated));
            }
            Some(false) => {}
            None => has_null = true,
        }
    }
    Ok(if has_null { Value::Null } else { Value::Bool(negated) })
}

/// `value >= low AND value <= high`, in three-valued logic. The upper bound is skipped if the lower one
/// decides.
fn between(value: &Value<'_>, [low, high]: &[Comparand; 2], row_input: &RowInput<'_>) -> Truth {
    let above_low = low.compared(Comparison::GreaterOrEqual, value, row_input)?;
    if above_low == Some(false) {
        missing::check_skipped([&high.node], row_input)?;
        return Ok(Some(false));
    }

    let below_high = high.compared(Comparison::LessOrEqual, value, row_input)?;
    Ok(match (above_low, below_high) {
        (_, Some(false)) => Some(false),
        (Some(true), Some(true)) => Some(true),
        _ => None,
    })
}

impl Comparand {
    /// `operand op self`; `None` if either is null.
    fn compared(&self, op: Comparison, operand: &Value<'_>, row_input: &RowInput<'_>) -> Truth {
        // If the operand is a literal, the compiler may have converted it to the type of this comparand.
        let operand = self.literal.as_deref().unwrap_or(operand);
        compared(op, operand, &eval(&self.node, row_input)?, row_input)
    }
}

/// Whether a value is null or NaN, which data frames write for an absent number.
pub(super) fn is_null(value: &Value<'_>) -> bool {
    matches!(value, Value::Null) || matches!(value, Value::Float(number) if number.is_nan())
}

/// The value of the first operand that is neither null nor NaN.
fn coalesce<'v>(operands: &'v [Node], row_input: &RowInput<'v>) -> Result<Value<'v>, Fault> {
    for (index, operand) in operands.iter().enumerate() {
        let value = eval(operand, row_input)?;
        if !is_null(&value) {
            missing::check_skipped(&operands[index + 1..], row_input)?;
            return Ok(value);
        }
    }
    Ok(Value::Null)
}

/// Joins texts. `CONCAT` skips nulls, while `||` is null if a part is. Both evaluate all parts, also after a
/// null.
fn concat<'v>(parts: &'v [Node], skips_nulls: bool, row_input: &RowInput<'v>) -> Result<Value<'v>, Fault> {
    let mut joined = String::new();
    let mut has_null = false;
    for part in parts {
        match eval(part, row_input)? {
            Value::Str(text) => append(&mut joined, &text, row_input)?,
            _ => has_null = true,
        }
    }
    Ok(if has_null && !skips_nulls { Value::Null } else { Value::Str(Cow::Owned(joined)) })
}

/// Appends one part of a concatenation, unless the result would be longer than a row may be.
pub(super) fn append(joined: &mut String, text: &str, row_input: &RowInput<'_>) -> Result<(), Fault> {
    check_length(joined.len() + text.len())?;
    row_input.spend_scan(text.len())?;
    joined.push_str(text);
    Ok(())
}

/// `LEAST` or `GREATEST` of the operands that are neither null nor NaN.
fn extreme<'v>(operands: &'v [Node], greatest: bool, row_input: &RowInput<'v>) -> Result<Value<'v>, Fault> {
    let better = if greatest { Ordering::Greater } else { Ordering::Less };
    let mut best = Value::Null;
    for operand in operands {
        let value = eval(operand, row_input)?;
        if is_null(&value) {
            continue;
        }
        if matches!(best, Value::Null) || order(&value, &best, row_input)? == Some(better) {
            best = value;
        }
    }
    Ok(best)
}

/// `left op right`; `None` if either is null or NaN.
pub(super) fn compared(
    op: Comparison,
    left: &Value<'_>,
    right: &Value<'_>,
    row_input: &RowInput<'_>,
) -> Truth {
    Ok(order(left, right, row_input)?.map(|order| op.holds(order)))
}

impl Comparison {
    /// Whether the comparison is true of two values that have this order.
    pub(super) fn holds(self, order: Ordering) -> bool {
        match self {
            Comparison::Equal => order.is_eq(),
            Comparison::NotEqual => order.is_ne(),
            Comparison::Less => order.is_lt(),
            Comparison::LessOrEqual => order.is_le(),
            Comparison::Greater => order.is_gt(),
            Comparison::GreaterOrEqual => order.is_ge(),
        }
    }
}

/// The order of two values; `None` if either is null or NaN. The compiler rejects all other pairs that have
/// no order.
pub(super) fn order(
    left: &Value<'_>,
    right: &Value<'_>,
    row_input: &RowInput<'_>,
) -> Result<Option<Ordering>, Fault> {
    Ok(match (left, right) {
        (Value::Int(left), Value::Int(right)) => Some(left.cmp(right)),
        (Value::Float(left), Value::Float(right)) => left.partial_cmp(right),
        (Value::Int(left), Value::Float(right)) => (*left as f64).partial_cmp(right),
        (Value::Float(left), Value::Int(right)) => left.partial_cmp(&(*right as f64)),
        (Value::Bool(left), Value::Bool(right)) => Some(left.cmp(right)),
        (Value::Timestamp(left), Value::Timestamp(right)) => Some(left.cmp(right)),
        (Value::Timestamp(left), Value::Int(right)) => Some(left.0.cmp(right)),
        (Value::Int(left), Value::Timestamp(right)) => Some(left.cmp(&right.0)),
        (Value::List(left), Value::List(right)) => {
            Some(list::order(ListRef::trusted(left), ListRef::trusted(right), row_input)?)
        }
        _ => match (left.as_bytes(), right.as_bytes()) {
            (Some(left), Some(right)) => Some(order_of_bytes(left, right, row_input)?),
            _ => None,
        },
    })
}

/// The order of two texts or byte strings.
#[inline]
pub(super) fn order_of_bytes(left: &[u8], right: &[u8], row_input: &RowInput<'_>) -> Result<Ordering, Fault> {
    row_input.spend_scan(left.len().min(right.len()))?;
    Ok(left.cmp(right))
}
