//! Implicit conversions of the fields of a source connector's record, such as a JSON message, when an SQL
//! expression reads them.
//!
//! A field has no declared type, and the same datum may arrive as `100`, `100.0` or `"100"`. The compiler
//! derives a [`Demand`] from the context of each field, and [`Demand::convert`] brings the value to that type
//! for each record. Unlike casts, these conversions never round: `1.5` is not an integer.

use crate::expr::{
    cast::Target,
    eval::{Fault, Truth, compared},
    node::Comparison,
    scope::RowInput,
    value::{Type, Value},
};

/// 2^53. Floats hold every integer below it.
const EXACT_LIMIT: f64 = 9_007_199_254_740_992.0;
const INCOMPARABLE: Fault = Fault::Argument(&(
    "a number is compared with a value of another type",
    "give one of the fields a type with CAST or TRY_CAST",
));

/// The type that the context of a field demands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::expr) enum Demand {
    Bool,
    Integer,
    Number,
    Text,
    Bytes,
    Time,
}

impl Demand {
    /// The demand on a field that is compared with, or may stand in for, a value of this type.
    pub(in crate::expr) fn beside(other: Type) -> Option<Demand> {
        match other.base() {
            Type::Bool => Some(Demand::Bool),
            Type::Str => Some(Demand::Text),
            Type::Bytes => Some(Demand::Bytes),
            Type::Timestamp => Some(Demand::Time),
            other => other.is_numeric().then_some(Demand::Number),
        }
    }

    pub(in crate::expr) fn value_type(self) -> Type {
        match self {
            Demand::Bool => Type::Bool,
            Demand::Integer => Type::Int,
            Demand::Number => Type::Number,
            Demand::Text => Type::Str,
            Demand::Bytes => Type::Bytes,
            Demand::Time => Type::Timestamp,
        }
    }

    /// Converts a value of any type to the demanded one.
    pub(in crate::expr) fn convert<'v>(
        self,
        value: Value<'v>,
        row_input: &RowInput<'_>,
    ) -> Result<Value<'v>, Fault> {
        match (self, value) {
            (_, Value::Null) => Ok(Value::Null),

            (Demand::Text, value @ Value::Str(_)) => Ok(value),
            (Demand::Text, Value::Timestamp(time)) => Ok(Value::Str(time.to_string().into())),
            // The type argument only chooses how a float is printed: as an `f64`.
            (Demand::Text, value) => Target::Str.cast(value, Type::Float, row_input),

            (Demand::Bytes, value @ Value::Bytes(_)) => Ok(value),
            (Demand::Bytes, Value::Str(text)) => {
                row_input.spend_scan(text.len())?;
                Ok(Value::Bytes(text.into_owned().into_bytes().into()))
            }
            (Demand::Bytes, _) => Err(Fault::Cast("bytes")),

            // The remaining types read bytes as text. They have no empty value, so an empty text is null, as
            // an empty cell of CSV is.
            (_, value @ Value::Bytes(_)) => self.convert(Demand::Text.convert(value, row_input)?, row_input),
            (_, Value::Str(text)) if text.is_empty() => Ok(Value::Null),

            (Demand::Time, value) => Target::Time(Type::Timestamp).cast(value, Type::Unknown, row_input),
            (Demand::Bool, value) => match number(&value, row_input)? {
                Some(Value::Int(bit @ (0 | 1))) => Ok(Value::Bool(bit == 1)),
                Some(_) => Err(Fault::Cast("a bool")),
                None => Target::Bool.cast(value, Type::Str, row_input),
            },
            (Demand::Number, value) => match number(&value, row_input)? {
                Some(number) => Ok(number),
                None => Err(Fault::Cast("a number of 64 bits")),
            },
            (Demand::Integer, value) => match number(&value, row_input)? {
                Some(integer @ Value::Int(_)) => Ok(integer),
                _ => Err(Fault::Cast("an integer")),
            },
        }
    }
}

/// The canonical form of a number, or of the text of one: an integer if it is whole, and otherwise a float.
/// `None` for any other value, and for the text of an integer beyond 64 bits.
fn number(value: &Value<'_>, row_input: &RowInput<'_>) -> Result<Option<Value<'static>>, Fault> {
    Ok(match value {
        Value::Int(integer) => Some(Value::Int(*integer)),
        Value::Float(float) => Some(canonical(*float)),
        Value::Str(text) => {
            row_input.spend_conversion(text)?;
            parse_number(text.trim())
        }
        _ => None,
    })
}

/// Parses a number into its canonical form. An integer is parsed as such, also if it ends with `.0`, because
/// a float would round a long one such as an id.
fn parse_number(text: &str) -> Option<Value<'static>> {
    let without_zero_fraction = match text.trim_end_matches('0').strip_suffix('.') {
        Some(whole) if !whole.is_empty() => whole,
        _ => text,
    };

    let digits = without_zero_fraction.trim_start_matches(['-', '+']);
    if digits.bytes().all(|byte| byte.is_ascii_digit()) {
        without_zero_fraction.parse().ok().map(Value::Int)
    } else {
        text.parse().ok().map(canonical)
    }
}

/// A float as an integer, if it is whole and small enough to be exact.
fn canonical(float: f64) -> Value<'static> {
    let is_integer = float.fract() == 0.0 && float.abs() < EXACT_LIMIT;
    if is_integer { Value::Int(float as i64) } else { Value::Float(float) }
}

/// Prepares a field for an explicit cast. The text of a number or a bool is cast as that number or bool is,
/// so that `CAST(x AS INT)` gives the same for `"1.5"` as for `1.5`.
pub(in crate::expr) fn for_cast<'v>(
    value: Value<'v>,
    to: Target,
    row_input: &RowInput<'_>,
) -> Result<Value<'v>, Fault> {
    if to == Target::Str {
        return Demand::Text.convert(value, row_input);
    }

    Ok(match value {
        Value::Bytes(_) => for_cast(Demand::Text.convert(value, row_input)?, to, row_input)?,
        Value::Str(text) if text.is_empty() => Value::Null,
        Value::Str(text) if text.eq_ignore_ascii_case("true") => Value::Bool(true),
        Value::Str(text) if text.eq_ignore_ascii_case("false") => Value::Bool(false),
        _ => match number(&value, row_input)? {
            // A cast to a date rounds only a timestamp down to midnight, so milliseconds must become one
            // first.
            Some(millis @ Value::Int(_)) if to == Target::Time(Type::Date) => {
                Demand::Time.convert(millis, row_input)?
            }
            Some(number) => number,
            None => value,
        },
    })
}

/// Compares two fields. Neither gives the other a type, so their values decide: they are compared as numbers
/// if both are, else as times if both are, else as texts.
pub(in crate::expr) fn compare_fields(
    op: Comparison,
    fields: [&Value<'_>; 2],
    row_input: &RowInput<'_>,
) -> Truth {
    let [left, right] = fields;
    if matches!(left, Value::Null) || matches!(right, Value::Null) {
        return Ok(None);
    }
    let compare_as = |demand: Demand| -> Truth {
        let left = demand.convert(left.borrowed(), row_input)?;
        let right = demand.convert(right.borrowed(), row_input)?;
        compared(op, &left, &right, row_input)
    };

    let left_is_number = is_number(left, row_input)?;
    let right_is_number = is_number(right, row_input)?;
    if left_is_number && right_is_number {
        return compare_as(Demand::Number);
    }

    if !is_code(left)
        && !is_code(right)
        && let Ok(Some(truth)) = compare_as(Demand::Time)
    {
        return Ok(Some(truth));
    }

    // A number can be unequal to a text, but only another number can be less or greater: `10` and `007` have
    // an order, while `10` and `abc` have none.
    let needs_order = !matches!(op, Comparison::Equal | Comparison::NotEqual);
    if needs_order && (left_is_number || right_is_number) {
        return compare_as(Demand::Number).map_err(|_| INCOMPARABLE);
    }

    // Texts and bytes are compared as they are, so that bytes need not be valid UTF-8.
    if left.as_bytes().is_some() && right.as_bytes().is_some() {
        return compared(op, left, right, row_input);
    }
    compare_as(Demand::Text)
}

/// Whether a value is a number, or a text that is meant as one.
fn is_number(value: &Value<'_>, row_input: &RowInput<'_>) -> Result<bool, Fault> {
    Ok(number(value, row_input)?.is_some() && !is_code(value))
}

/// Whether a text is an identifier, although it might parse as a number: `007`, `+49`, `12e4`, `Nan`.
fn is_code(value: &Value<'_>) -> bool {
    let Value::Str(text) = value else { return false };
    let has_leading_zero_or_plus = matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..] | [b'+', ..]);
    if has_leading_zero_or_plus {
        return true;
    }
    text.bytes().all(|byte| byte.is_ascii_alphanumeric())
        && text.bytes().any(|byte| byte.is_ascii_alphabetic())
}
