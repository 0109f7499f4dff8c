//! Converts the named parameters of SQL to protobuf, for the client, and back, for the node.

use embergrid_base::row::{Parameter, Parameters};
use embergrid_types::{Error, Result, Timestamp, shown_name};

use super::v1::{self, parameter::Kind as Form, value::Kind};

/// Encodes parameters.
///
/// # Errors
/// Those of [`Parameters::check`], and `invalid` for an interval in a list.
pub fn encode_parameters(parameters: &Parameters) -> Result<Vec<v1::Parameter>> {
    parameters.check()?;

    let encode = |(name, parameter): (&str, &Parameter)| {
        let kind = match parameter {
            Parameter::Interval(ms) => Form::IntervalMs(*ms),
            Parameter::List(_) | Parameter::EmptyList(_) => {
                let values = parameter.elements().iter().map(encode_value);
                Form::List(v1::ValueList { values: values.collect::<Result<_>>()? })
            }
            value => Form::Value(encode_value(value)?),
        };
        Ok(v1::Parameter { name: name.to_owned(), kind: Some(kind) })
    };
    parameters.iter().map(encode).collect()
}

fn encode_value(value: &Parameter) -> Result<v1::Value> {
    let kind = match value {
        Parameter::Null | Parameter::NullOf(_) => Kind::Null(true),
        Parameter::Bool(value) => Kind::Bool(*value),
        Parameter::Int(number) => Kind::Int(*number),
        Parameter::Float(number) => Kind::Float(*number),
        Parameter::Str(text) => Kind::Str(text.clone()),
        Parameter::Bytes(bytes) => Kind::Bytes(bytes.clone().into()),
        Parameter::Timestamp(at) => Kind::TimestampMs(at.0),
        Parameter::Vector(elements) => Kind::Vector(v1::Vector { elements: elements.clone() }),
        Parameter::Interval(_) | Parameter::List(_) | Parameter::EmptyList(_) => {
            return Err(Error::invalid("a list holds neither intervals nor lists"));
        }
    };
    Ok(v1::Value { kind: Some(kind) })
}

/// Decodes and checks the parameters of a request.
///
/// # Errors
/// Those of [`Parameters::check`], and `invalid` for a name that comes twice, or a value without a kind.
pub fn decode_parameters(encoded: Vec<v1::Parameter>) -> Result<Parameters> {
    let mut parameters = Parameters::new();
    for v1::Parameter { name, kind } in encoded {
        let wrong = |what: &str| Error::invalid(format!("the parameter `{}` {what}", shown_name(&name)));
        let value = match kind {
            Some(Form::Value(value)) => decode_value(value),
            Some(Form::List(list)) => {
                list.values.into_iter().map(decode_value).collect::<Option<_>>().map(Parameter::List)
            }
            Some(Form::IntervalMs(ms)) => Some(Parameter::Interval(ms)),
            None => None,
        };
        let value = value.ok_or_else(|| wrong("has no known kind").hint("give `null` for no value"))?;
        if parameters.insert(name.as_str(), value).is_some() {
            return Err(wrong("is given twice"));
        }
    }

    parameters.check().map(|()| parameters)
}

fn decode_value(value: v1::Value) -> Option<Parameter> {
    Some(match value.kind? {
        Kind::Null(_) => Parameter::Null,
        Kind::Bool(value) => Parameter::Bool(value),
        Kind::Int(number) => Parameter::Int(number),
        Kind::Float(number) => Parameter::Float(number),
        Kind::Str(text) => Parameter::Str(text),
        Kind::Bytes(bytes) => Parameter::Bytes(bytes.into()),
        Kind::TimestampMs(ms) => Parameter::Timestamp(Timestamp(ms)),
        Kind::Vector(vector) => Parameter::Vector(vector.elements),
        Kind::IntList(list) => list.elements.into(),
        Kind::StrList(list) => list.elements.into(),
    })
}
