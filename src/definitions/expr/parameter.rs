//! The meaning of a parameter: that of its literal.

use embergrid_base::row::{Parameter, Parameters, special_float};
use embergrid_types::{Error, Result, nearest, shown_name};
use sqlparser::tokenizer::Location;

use super::{
    parse::position,
    value::{Type, Value},
};

/// The most digits of an exact decimal.
const DECIMAL_DIGITS: usize = 15;

/// The parameter of a placeholder, such as `:min`.
pub(super) fn find<'p>(parameters: &'p Parameters, placeholder: &str, at: Location) -> Result<&'p Parameter> {
    let Some(name) = placeholder.strip_prefix(':') else {
        return Err(Error::invalid(format!(
            "the placeholder `{}`{} has no name",
            shown_name(placeholder),
            position(at)
        ))
        .hint("write it as `:name`"));
    };
    parameters.get(name).ok_or_else(|| {
        let error =
            Error::invalid(format!("the parameter `{}`{} has no value", shown_name(name), position(at)));
        match nearest(name, parameters.iter().map(|(name, _)| name)) {
            Some(near) => error.hint(format!("did you mean `:{near}`?")),
            None => error
                .hint("pass it beside the text, such as with `--param NAME=VALUE`; resource files take none"),
        }
    })
}

/// The constant of a parameter.
pub(super) fn constant(parameter: &Parameter) -> Result<(Value<'static>, Type)> {
    Ok(match parameter {
        Parameter::Null => (Value::Null, Type::Null),
        Parameter::NullOf(kind) => (Value::Null, Type::of_column(*kind)),
        // Expressions take NaN for null. Unlike NaN, null equals itself when expressions are compared.
        Parameter::Float(number) if number.is_nan() => (Value::Null, Type::Float),
        Parameter::Bool(value) => (Value::Bool(*value), Type::Bool),
        Parameter::Int(number) => (Value::Int(*number), Type::Int),
        Parameter::Float(number) if number.is_finite() => {
            (Value::Float(*number), Type::of_literal(&float_literal(*number)))
        }
        Parameter::Float(number) => (Value::Float(*number), Type::Float),
        Parameter::Str(text) => (Value::Str(text.clone().into()), Type::Str),
        Parameter::Bytes(bytes) => (Value::Bytes(bytes.clone().into()), Type::Bytes),
        Parameter::Timestamp(at) => (Value::Timestamp(*at), Type::Timestamp),
        Parameter::Interval(ms) => (Value::Int(*ms), Type::Interval),
        Parameter::Vector(_) | Parameter::List(_) => super::vector::constant(vector_of(parameter)?),
    })
}

/// The shortest literal of a finite float. It is a decimal where that is exact, so that `score = :x` finds an
/// `f32` that was stored as 0.1, as `score = 0.1` does.
pub(super) fn float_literal(number: f64) -> String {
    let plain = format!("{number:?}");
    let digits = plain.bytes().filter(u8::is_ascii_digit).count();
    if digits <= DECIMAL_DIGITS { plain } else { format!("{number:e}") }
}

/// The little-endian elements of a vector, or of a list of numbers. A null is NaN, and texts such as `"NaN"`
/// are read as in a row.
pub(super) fn vector_of(parameter: &Parameter) -> Result<Vec<u8>> {
    let element = |value: &Parameter| match *value {
        Parameter::Int(number) => Some(number as f32),
        Parameter::Float(number) => super::cast::narrow(number),
        Parameter::Null => Some(f32::NAN),
        Parameter::Str(ref text) => special_float(text).map(|number| number as f32),
        _ => None,
    };
    let bytes = |elements: &[f32]| Vec::from_iter(elements.iter().flat_map(|element| element.to_le_bytes()));
    let vector = match parameter {
        Parameter::Vector(elements) => Some(bytes(elements)),
        list => {
            list.elements().iter().map(element).collect::<Option<Vec<_>>>().map(|elements| bytes(&elements))
        }
    };
    vector.filter(|bytes| !bytes.is_empty()).ok_or_else(|| {
        Error::invalid("the list is no vector")
            .hint("a vector has one number at least, each within the range of f32; another list stands alone in `IN (:list)`")
    })
}
