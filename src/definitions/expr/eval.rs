//! Evaluating a type-checked expression.

use std::{borrow::Cow, cmp::Ordering};

use embergrid_base::row::{MAX_ROW_BYTES, Scalar};
use embergrid_types::{Error, KeyRef, WrongUnit, shown_name};

use super::{
    arithmetic::arithmetic,
    function::Function,
    function_table::epoch_function,
    missing,
    node::{Comparand, Comparison, Node},
    scope::{Source, Stored, check_length},
    steps::MAX_ROW_STEPS,
    value::Value,
};

/// An evaluation error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Overflow,
    DivisionByZero,
    /// The value cannot be cast to this type.
    Cast(&'static str),
    /// A number that is cast to a timestamp is implausible as milliseconds, and likely of this unit.
    Unit(WrongUnit),
    /// A value is outside of what an operation takes: the message and the hint. Neither shows the value.
    Argument(&'static (&'static str, &'static str)),
    /// A text or bytes would be longer than a row.
    TooLong,
    /// A rule depends on a [`missing`] value.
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

    /// The refusal, with the expression it happened in.
    pub(super) fn explain(self, text: &str) -> Error {
        let text = shown_name(text);
        let what = match self {
            Fault::Overflow => "an integer overflows".to_owned(),
            Fault::DivisionByZero => "an integer is divided by zero".to_owned(),
            Fault::Cast(target) => format!("a value is not {target}"),
            Fault::Unit(wrong) => format!("a number {wrong}"),
            Fault::Argument((what, _)) => (*what).to_owned(),
            Fault::TooLong => format!("a text is longer than a row may be, {MAX_ROW_BYTES} bytes"),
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
            Fault::Unit(WrongUnit(unit)) => error.hint(format!("convert it with {}(..)", epoch_function(unit))),
            Fault::Steps => error.hint("use fewer operations on long texts: most steps are taken by regular expressions, LIKE and functions of texts"),
            Fault::Overflow | Fault::TooLong | Fault::Missing | Fault::Schema => error,
        }
    }
}

type Result<'v> = std::result::Result<Value<'v>, Fault>;
/// The result of a condition; `None` is null.
pub(super) type Truth = std::result::Result<Option<bool>, Fault>;

/// The value of `node` for `source`.
#[inline(always)]
pub(super) fn eval<'v>(node: &'v Node, source: &Source<'v>) -> Result<'v> {
    if source.is_strict { missing::eval_strictly(node, source) } else { apply(node, source) }
}

/// Applies the operation of `node` to its operands.
pub(super) fn apply<'v>(node: &'v Node, source: &Source<'v>) -> Result<'v> {
    match node {
        Node::Constant(value) => Ok(value.borrowed()),
        Node::Column(at) => Ok(match source.value {
            Stored::Row(row) => row.value(*at).into(),
            Stored::Plain(_) | Stored::Group(_) | Stored::Record(_) => Value::Null,
        }),
        Node::Key { declared } => {
            if let (None, KeyRef::Bytes(key)) = (declared, source.key) {
                // It is read as text.
                source.spend(4 * key.len())?;
            }
            Ok(Value::key(source.key, declared.is_some()))
        }
        Node::This => Ok(match source.value {
            Stored::Row(_) | Stored::Group(_) | Stored::Record(_) => Value::Null,
            Stored::Plain(bytes) => Value::Bytes(bytes.into()),
        }),
        Node::Slot(at) => match source.value {
            Stored::Group(values) if let Some(value) = values.get(*at) => Ok((*value).into()),
            Stored::Record(fields) if let Some(field) = fields.get(*at) => field.read(),
            _ => Err(Fault::Schema),
        },
        Node::Attached(at) => source.attached.get(*at).map(Value::borrowed).ok_or(Fault::Schema),
        Node::Not(_) | Node::And(_) | Node::Or(_) | Node::Compare { .. } => {
            Ok(test(node, source)?.map_or(Value::Null, Value::Bool))
        }
        Node::IsNull { of, negated } => Ok(Value::Bool(is_null(&eval(of, source)?) != *negated)),
        Node::IsMissing(of) => missing::is_missing(of, source).map(Value::Bool),
        Node::Try(of) => match eval(of, source) {
            Err(fault) if !fault.is_of_values() => Err(fault),
            result => Ok(result.unwrap_or(Value::Null)),
        },
        Node::Is { of, value, negated } => Ok(Value::Bool((test(of, source)? == Some(*value)) != *negated)),
        Node::In { of, list, negated } => contained(&eval(of, source)?, list, *negated, source),
        Node::Between { of, bounds, negated } => {
            let within = between(&eval(of, source)?, bounds, source)?;
            Ok(within.map_or(Value::Null, |within| Value::Bool(within != *negated)))
        }
        Node::Arithmetic { op, left, right, result } => {
            arithmetic(*op, &eval(left, source)?, &eval(right, source)?, *result)
        }
        Node::Concat { of, skips_nulls } => concat(of, *skips_nulls, source),
        Node::Case { branches, otherwise } => {
            for (condition, result) in branches {
                if missing::is_true(condition, source)? {
                    return eval(result, source);
                }
            }
            eval(otherwise, source)
        }
        Node::SimpleCase { of, branches, otherwise } => {
            let value = eval(of, source)?;
            for (comparand, result) in branches {
                if comparand.compared(Comparison::Equal, &value, source)? == Some(true) {
                    return eval(result, source);
                }
            }
            eval(otherwise, source)
        }
        Node::Coalesce(of) => first_value(of, source),
        Node::NullIf { of, equals } => {
            let value = eval(of, source)?;
            let equal = equals[0].compared(Comparison::Equal, &value, source)? == Some(true);
            Ok(if equal { Value::Null } else { value })
        }
        Node::Extreme { of, greatest } => extreme(of, *greatest, source),
        Node::Call { function, of, .. } => match of.as_slice() {
            [a] => function.call(&mut [eval(a, source)?], source),
            [a, b] => function.call(&mut [eval(a, source)?, eval(b, source)?], source),
            [a, b, c] => function.call(&mut [eval(a, source)?, eval(b, source)?, eval(c, source)?], source),
            all => call_with_many(function, all, source),
        },
    }
}

/// Not inlined, so that the frames of the recursion stay small.
#[inline(never)]
fn call_with_many<'v>(function: &Function, of: &'v [Node], source: &Source<'v>) -> Result<'v> {
    let arguments = of.iter().map(|node| eval(node, source)).collect::<std::result::Result<Vec<_>, _>>();
    function.call(&mut arguments?, source)
}

/// The value of a condition. Logic and comparisons make no [`Value`] on the way.
#[inline(always)]
pub(super) fn test(node: &Node, source: &Source<'_>) -> Truth {
    match test_threshold(node, source) {
        Some(truth) => Ok(Some(truth)),
        None => test_general(node, source),
    }
}

/// [`test()`] without its fast path.
pub(super) fn test_general(node: &Node, source: &Source<'_>) -> Truth {
    match node {
        Node::Not(of) => Ok(test(of, source)?.map(|truth| !truth)),
        Node::And(of) => junction(of, source, false),
        Node::Or(of) => junction(of, source, true),
        Node::Compare { op, left, right } => {
            compared(*op, &eval(left, source)?, &eval(right, source)?, source)
        }
        _ => Ok(if let Value::Bool(truth) = eval(node, source)? { Some(truth) } else { None }),
    }
}

/// Fast path for a numeric column against a constant, the usual comparison of rules and filters. `None` for
/// anything else, null and missing values.
#[inline(always)]
pub(super) fn test_threshold(node: &Node, source: &Source<'_>) -> Option<bool> {
    let (Node::Compare { op, left, right }, Stored::Row(row)) = (node, &source.value) else { return None };
    let (Node::Column(at), Node::Constant(limit @ (Value::Int(_) | Value::Float(_)))) = (&**left, &**right)
    else {
        return None;
    };
    let order = match (row.float(*at), limit) {
        (Some(number), _) => number.partial_cmp(&limit.as_f64()?)?,
        (None, Value::Int(limit)) if let Scalar::I64(number) = row.value(*at) => number.cmp(limit),
        _ => return None,
    };
    (!(source.is_strict && row.lacks(*at))).then(|| op.holds(order))
}

/// `AND` (decided by the first false) or `OR` (decided by the first true).
fn junction(of: &[Node], source: &Source<'_>, decisive: bool) -> Truth {
    let mut known = true;
    let is_decided = missing::any(of, source, |node| {
        let truth = test(node, source)?;
        known &= truth.is_some();
        Ok(truth == Some(decisive))
    })?;
    Ok(if is_decided { Some(decisive) } else { known.then_some(!decisive) })
}

/// `value [NOT] IN (list)`.
pub(super) fn contained(
    value: &Value<'_>,
    list: &[Comparand],
    negated: bool,
    source: &Source<'_>,
) -> Result<'static> {
    let mut known = true;
    for (at, comparand) in list.iter().enumerate() {
        match comparand.compared(Comparison::Equal, value, source)? {
            Some(true) => {
                missing::check_skipped(list[at + 1..].iter().map(|rest| &rest.node), source)?;
                return Ok(Value::Bool(!negated));
            }
            Some(false) => {}
            None => known = false,
        }
    }
    Ok(if known { Value::Bool(negated) } else { Value::Null })
}

/// `value >= low AND value <= high`, in three-valued logic. The upper bound is not looked at where the lower
/// one decides.
fn between(value: &Value<'_>, [low, high]: &[Comparand; 2], source: &Source<'_>) -> Truth {
    let above = low.compared(Comparison::GreaterOrEqual, value, source)?;
    if above == Some(false) {
        return missing::check_skipped([&high.node], source).map(|()| above);
    }
    let below = high.compared(Comparison::LessOrEqual, value, source)?;
    Ok(if below == Some(false) { below } else { above.and(below) })
}

impl Comparand {
    /// `operand op self`; `None` if either is null.
    fn compared(&self, op: Comparison, operand: &Value<'_>, source: &Source<'_>) -> Truth {
        let operand = self.literal.as_deref().unwrap_or(operand);
        compared(op, operand, &eval(&self.node, source)?, source)
    }
}

/// Null, or NaN, which data frames write for a missing number.
pub(super) fn is_null(value: &Value<'_>) -> bool {
    matches!(value, Value::Null) || matches!(value, Value::Float(number) if number.is_nan())
}

fn first_value<'v>(of: &'v [Node], source: &Source<'v>) -> Result<'v> {
    for (at, node) in of.iter().enumerate() {
        match eval(node, source)? {
            value if is_null(&value) => {}
            value => return missing::check_skipped(&of[at + 1..], source).map(|()| value),
        }
    }
    Ok(Value::Null)
}

/// Joins texts. It evaluates all of them, also after a null.
fn concat<'v>(of: &'v [Node], skips_nulls: bool, source: &Source<'v>) -> Result<'v> {
    let mut joined = String::new();
    let mut has_null = false;
    for node in of {
        match eval(node, source)? {
            Value::Str(text) => append(&mut joined, &text, source)?,
            _ => has_null = true,
        }
    }
    Ok(if has_null && !skips_nulls { Value::Null } else { Value::Str(Cow::Owned(joined)) })
}

/// Appends one part of a concatenation.
pub(super) fn append(joined: &mut String, text: &str, source: &Source<'_>) -> std::result::Result<(), Fault> {
    check_length(joined.len() + text.len())?;
    source.scan(text.len())?;
    joined.push_str(text);
    Ok(())
}

/// `LEAST` or `GREATEST` of what is neither null nor NaN.
fn extreme<'v>(of: &'v [Node], greatest: bool, source: &Source<'v>) -> Result<'v> {
    let mut found = Value::Null;
    for node in of {
        let value = eval(node, source)?;
        let better = match (&found, &value) {
            (_, Value::Null) => false,
            (_, Value::Float(number)) if number.is_nan() => false,
            (Value::Null, _) => true,
            _ => match order(&value, &found, source)? {
                Some(Ordering::Greater) => greatest,
                Some(Ordering::Less) => !greatest,
                Some(Ordering::Equal) | None => false,
            },
        };
        if better {
            found = value;
        }
    }
    Ok(found)
}

/// `None` if either is null or NaN.
pub(super) fn compared(op: Comparison, left: &Value<'_>, right: &Value<'_>, source: &Source<'_>) -> Truth {
    Ok(order(left, right, source)?.map(|order| op.holds(order)))
}

impl Comparison {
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

/// The compiler admits only pairs that have an order, null and NaN apart.
pub(super) fn order(
    left: &Value<'_>,
    right: &Value<'_>,
    source: &Source<'_>,
) -> std::result::Result<Option<Ordering>, Fault> {
    Ok(match (left, right) {
        (Value::Int(left), Value::Int(right)) => Some(left.cmp(right)),
        (Value::Float(left), Value::Float(right)) => left.partial_cmp(right),
        (Value::Int(left), Value::Float(right)) => (*left as f64).partial_cmp(right),
        (Value::Float(left), Value::Int(right)) => left.partial_cmp(&(*right as f64)),
        (Value::Bool(left), Value::Bool(right)) => Some(left.cmp(right)),
        (Value::Timestamp(left), Value::Timestamp(right)) => Some(left.cmp(right)),
        (Value::Timestamp(left), Value::Int(right)) => Some(left.0.cmp(right)),
        (Value::Int(left), Value::Timestamp(right)) => Some(left.cmp(&right.0)),
        _ => match (left.as_bytes(), right.as_bytes()) {
            (Some(left), Some(right)) => Some(order_of_bytes(left, right, source)?),
            _ => None,
        },
    })
}

/// The order of two texts or byte strings.
#[inline]
pub(super) fn order_of_bytes(
    left: &[u8],
    right: &[u8],
    source: &Source<'_>,
) -> std::result::Result<Ordering, Fault> {
    source.scan(left.len().min(right.len())).map(|()| left.cmp(right))
}
