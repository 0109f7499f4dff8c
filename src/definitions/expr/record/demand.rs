//! Implicit conversions of fields. Unlike casts, they never round.

use crate::expr::{
    cast::Target,
    eval::{Fault, Truth, compared},
    node::Comparison,
    scope::Source,
    value::{Type, Value},
};

/// Floats hold every integer below 2^53.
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

    /// Converts a value of any type. Empty text is null in the types that have no empty value, as a cell of
    /// CSV is.
    pub(in crate::expr) fn convert<'v>(
        self,
        value: Value<'v>,
        source: &Source<'_>,
    ) -> Result<Value<'v>, Fault> {
        match (self, value) {
            (_, Value::Null) => Ok(Value::Null),
            (Demand::Text, value @ Value::Str(_)) | (Demand::Bytes, value @ Value::Bytes(_)) => Ok(value),
            (Demand::Text, Value::Timestamp(at)) => Ok(Value::Str(at.to_string().into())),
            (Demand::Text, value) => Target::Str.cast(value, Type::Float, source),
            (Demand::Bytes, Value::Str(text)) => {
                source.scan(text.len()).map(|()| Value::Bytes(text.into_owned().into_bytes().into()))
            }
            (Demand::Bytes, _) => Err(Fault::Cast("bytes")),
            (_, value @ Value::Bytes(_)) => self.convert(Demand::Text.convert(value, source)?, source),
            (_, Value::Str(text)) if text.is_empty() => Ok(Value::Null),
            (Demand::Time, value) => Target::Time(Type::Timestamp).cast(value, Type::Unknown, source),
            (_, value) => match (self, number(&value, source)?) {
                (Demand::Bool, None) => Target::Bool.cast(value, Type::Str, source),
                (Demand::Bool, Some(Value::Int(bit @ (0 | 1)))) => Ok(Value::Bool(bit == 1)),
                (Demand::Bool, _) => Err(Fault::Cast("a bool")),
                (Demand::Number, Some(number)) | (_, Some(number @ Value::Int(_))) => Ok(number),
                (Demand::Number, None) => Err(Fault::Cast("a number of 64 bits")),
                _ => Err(Fault::Cast("an integer")),
            },
        }
    }
}

/// The canonical form of a number or its text: an integer if it is whole. `None` also for an integer beyond
/// 64 bits.
fn number(value: &Value<'_>, source: &Source<'_>) -> Result<Option<Value<'static>>, Fault> {
    let canonical = |float: f64| match float.fract() == 0.0 && float.abs() < EXACT_LIMIT {
        true => Value::Int(float as i64),
        false => Value::Float(float),
    };
    Ok(match value {
        Value::Int(integer) => Some(Value::Int(*integer)),
        Value::Float(float) => Some(canonical(*float)),
        Value::Str(text) => {
            source.convert(text)?;
            let text = text.trim();
            let whole = text
                .trim_end_matches('0')
                .strip_suffix('.')
                .filter(|whole| !whole.is_empty())
                .unwrap_or(text);
            match whole.trim_start_matches(['-', '+']).bytes().all(|byte| byte.is_ascii_digit()) {
                true => whole.parse().ok().map(Value::Int),
                false => text.parse().ok().map(canonical),
            }
        }
        _ => None,
    })
}

/// Prepares a field for a cast: the text of a number or a bool is cast as that number or bool is.
pub(in crate::expr) fn for_cast<'v>(
    value: Value<'v>,
    to: Target,
    source: &Source<'_>,
) -> Result<Value<'v>, Fault> {
    Ok(match value {
        _ if to == Target::Str => Demand::Text.convert(value, source)?,
        Value::Bytes(_) => for_cast(Demand::Text.convert(value, source)?, to, source)?,
        Value::Str(text) if text.is_empty() => Value::Null,
        Value::Str(text) if text.eq_ignore_ascii_case("true") => Value::Bool(true),
        Value::Str(text) if text.eq_ignore_ascii_case("false") => Value::Bool(false),
        _ => match number(&value, source)? {
            Some(millis @ Value::Int(_)) if to == Target::Time(Type::Date) => {
                Demand::Time.convert(millis, source)?
            }
            number => number.unwrap_or(value),
        },
    })
}

/// Compares two fields: as numbers if both are, else as times if both are, else as texts.
pub(in crate::expr) fn compare_fields(op: Comparison, fields: [&Value<'_>; 2], source: &Source<'_>) -> Truth {
    if fields.iter().any(|field| matches!(field, Value::Null)) {
        return Ok(None);
    }
    let both = |demand: Demand| {
        let convert = |at: usize| demand.convert(fields[at].borrowed(), source);
        compared(op, &convert(0)?, &convert(1)?, source)
    };
    let is_number =
        |at: usize| number(fields[at], source).map(|number| number.is_some() && !is_code(fields[at]));
    match (is_number(0)?, is_number(1)?) {
        (true, true) => both(Demand::Number),
        _ if !fields.iter().any(|field| is_code(field))
            && let Ok(Some(truth)) = both(Demand::Time) =>
        {
            Ok(Some(truth))
        }
        (true, _) | (_, true) if !matches!(op, Comparison::Equal | Comparison::NotEqual) => {
            both(Demand::Number).map_err(|_| INCOMPARABLE)
        }
        _ if fields.iter().all(|field| field.as_bytes().is_some()) => {
            compared(op, fields[0], fields[1], source)
        }
        _ => both(Demand::Text),
    }
}

/// Whether a text is an identifier, although it might parse as a number: `007`, `+49`, `12e4`, `Nan`.
fn is_code(value: &Value<'_>) -> bool {
    let Value::Str(text) = value else { return false };
    matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..] | [b'+', ..])
        || text.bytes().all(|byte| byte.is_ascii_alphanumeric())
            && text.bytes().any(|byte| byte.is_ascii_alphabetic())
}
