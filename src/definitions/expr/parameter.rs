//! The values of parameters, such as `:min` in `amount > :min`.
//!
//! A parameter means exactly what its literal would mean in its place. A `SELECT` compiles it to a
//! [`constant`], while conditions and updates have the literal written into their text (see `bind`). The code
//! that both ways need is here, so that they agree.

use embergrid_base::row::{ListBuf, ListKind, Parameter, Parameters, Scalar, special_float};
use embergrid_types::{Error, Result, nearest, shown_name};
use sqlparser::tokenizer::Location;

use super::{
    parse::position,
    value::{Type, Value},
};

/// The most digits of an exact decimal.
const DECIMAL_DIGITS: usize = 15;

/// Finds the parameter for a placeholder such as `:min`. Errors name the `location` of the placeholder.
pub(super) fn find<'p>(
    parameters: &'p Parameters,
    placeholder: &str,
    location: Location,
) -> Result<&'p Parameter> {
    let Some(name) = placeholder.strip_prefix(':') else {
        let message =
            format!("the placeholder `{}`{} has no name", shown_name(placeholder), position(location));
        return Err(Error::invalid(message).hint("write it as `:name`"));
    };
    if let Some(parameter) = parameters.get(name) {
        return Ok(parameter);
    }

    let message = format!("the parameter `{}`{} has no value", shown_name(name), position(location));
    let error = Error::invalid(message);
    Err(match nearest(name, parameters.iter().map(|(name, _)| name)) {
        Some(near) => error.hint(format!("did you mean `:{near}`?")),
        None => {
            error.hint("give its value with the option `parameters`; resource files cannot have parameters")
        }
    })
}

/// The value and the type of the constant that a parameter compiles to.
pub(super) fn constant(parameter: &Parameter) -> Result<(Value<'static>, Type)> {
    Ok(match parameter {
        Parameter::Null => (Value::Null, Type::Null),
        Parameter::NullOf(kind) => (Value::Null, Type::of_column(*kind)),
        // Expressions take NaN for null anyway. But the compiler also compares trees for equality, and a tree
        // with a NaN would not equal itself.
        Parameter::Float(number) if number.is_nan() => (Value::Null, Type::Float),
        Parameter::Bool(value) => (Value::Bool(*value), Type::Bool),
        Parameter::Int(number) => (Value::Int(*number), Type::Int),
        Parameter::Float(number) if number.is_finite() => {
            (Value::Float(*number), Type::of_literal(&float_literal(*number)))
        }
        Parameter::Float(number) => (Value::Float(*number), Type::Float),
        Parameter::Str(text) => (Value::Str(text.clone().into()), Type::Str),
        Parameter::Bytes(bytes) => (Value::Bytes(bytes.clone().into()), Type::Bytes),
        Parameter::Timestamp(time) => (Value::Timestamp(*time), Type::Timestamp),
        Parameter::Interval(ms) => (Value::Int(*ms), Type::Interval),
        Parameter::Vector(_) | Parameter::List(_) | Parameter::EmptyList(_) => match list_kind(parameter) {
            Some(kind) => {
                super::list::constant(ListBuf::of(kind, parameter.elements().iter().map(list_element))?)
            }
            None => super::vector::constant(vector_of(parameter)?),
        },
    })
}

/// The type of list that a parameter is: it has only integers, or only texts. Any other list is a vector.
pub(super) fn list_kind(parameter: &Parameter) -> Option<ListKind> {
    match parameter {
        Parameter::EmptyList(kind) => Some(*kind),
        Parameter::List(values) if values.iter().all(|value| matches!(value, Parameter::Int(_))) => {
            Some(ListKind::I64)
        }
        Parameter::List(values) if values.iter().all(|value| matches!(value, Parameter::Str(_))) => {
            Some(ListKind::Str)
        }
        _ => None,
    }
}

fn list_element(value: &Parameter) -> Scalar<'_> {
    match value {
        Parameter::Int(number) => Scalar::I64(*number),
        Parameter::Str(text) => Scalar::Str(text),
        _ => Scalar::Null,
    }
}

/// The shortest literal of a finite float. It is a decimal where that is exact, so that `score = :x` finds
/// an `f32` that was stored as 0.1, as `score = 0.1` does. A longer one gets an exponent, which makes it a
/// float.
pub(super) fn float_literal(number: f64) -> String {
    let plain = format!("{number:?}");
    let digits = plain.bytes().filter(u8::is_ascii_digit).count();
    if digits <= DECIMAL_DIGITS { plain } else { format!("{number:e}") }
}

/// Converts a vector, or a list of numbers, to the little-endian bytes of its `f32` elements.
pub(super) fn vector_of(parameter: &Parameter) -> Result<Vec<u8>> {
    let bytes = match parameter {
        Parameter::Vector(elements) => Some(little_endian(elements)),
        list => {
            let elements: Option<Vec<f32>> = list.elements().iter().map(vector_element).collect();
            elements.map(|elements| little_endian(&elements))
        }
    };

    match bytes {
        Some(bytes) if !bytes.is_empty() => Ok(bytes),
        _ => Err(Error::invalid("the list is not a vector").hint(
            "a vector has numbers within the range of f32, and a list has only integers or only texts; other \
             values work only in `IN (:list)`",
        )),
    }
}

/// A value of a list as an element of a vector. A null is NaN, and texts such as `"NaN"` are read as in a
/// row.
fn vector_element(value: &Parameter) -> Option<f32> {
    match value {
        Parameter::Int(number) => Some(*number as f32),
        Parameter::Float(number) => super::cast::narrow(*number),
        Parameter::Null => Some(f32::NAN),
        Parameter::Str(text) => special_float(text).map(|number| number as f32),
        _ => None,
    }
}

fn little_endian(elements: &[f32]) -> Vec<u8> {
    elements.iter().flat_map(|element| element.to_le_bytes()).collect()
}
