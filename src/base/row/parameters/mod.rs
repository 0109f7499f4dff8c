//! Parameters: the values of the placeholders `:name` in SQL. Clients send them beside the text, so values
//! need no quoting and cannot inject SQL. This file has their types and limits, and `form.rs` their
//! serialized forms.

mod form;

use std::collections::BTreeMap;

use embergrid_types::{Error, Result, Timestamp, shown_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Kind, ListKind, MAX_NAME_BYTES, MAX_ROW_BYTES, Scalar};

/// The most values in the parameters of one request. Each element of a list counts.
pub const MAX_PARAMETER_VALUES: usize = 65_536;
/// The most bytes of names, texts, bytes and vectors in the parameters of one request.
pub const MAX_PARAMETER_BYTES: usize = MAX_ROW_BYTES;

/// The value of a placeholder. It means what its literal means, and is never read as SQL.
#[derive(Clone, Debug, PartialEq)]
pub enum Parameter {
    /// `NULL`.
    Null,
    /// A null of a known type, as copied from a column of another map. The type is kept because a model needs
    /// the width of a vector even if it is null.
    NullOf(Kind),
    /// True or false.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A float.
    Float(f64),
    /// Text.
    Str(String),
    /// Bytes.
    Bytes(Vec<u8>),
    /// An instant.
    Timestamp(Timestamp),
    /// An interval, in milliseconds.
    Interval(i64),
    /// A vector.
    Vector(Vec<f32>),
    /// The values of `IN (:list)`, which are neither lists nor vectors. Elsewhere, integers are a
    /// `list<i64>`, texts a `list<str>`, and other numbers a vector.
    List(Vec<Parameter>),
    /// An empty list of a known type, as copied from a column. Without the type, `:tags[1] = 'a'` would
    /// compile for some rows of a lookup and not for others.
    EmptyList(ListKind),
}

impl Parameter {
    /// The bytes of its texts, bytes and vectors.
    fn content_bytes(&self) -> usize {
        match self {
            Parameter::Str(text) => text.len(),
            Parameter::Bytes(bytes) => bytes.len(),
            Parameter::Vector(elements) => size_of_val(elements.as_slice()),
            Parameter::List(values) => values.iter().map(Parameter::content_bytes).sum(),
            _ => 0,
        }
    }

    /// The elements of a list, or else the value itself.
    pub fn elements(&self) -> &[Parameter] {
        match self {
            Parameter::List(values) => values,
            Parameter::EmptyList(_) => &[],
            _ => std::slice::from_ref(self),
        }
    }

    /// Whether it is a list of any values.
    pub fn is_list(&self) -> bool {
        matches!(self, Parameter::List(_) | Parameter::EmptyList(_))
    }

    fn check(&self) -> Result<()> {
        let is_nested = |value: &Parameter| value.is_list() || matches!(value, Parameter::Vector(_));
        match self {
            Parameter::List(values) if values.iter().any(is_nested) => {
                Err(Error::invalid("a list holds single values, not lists or vectors"))
            }
            Parameter::List(values) => values.iter().try_for_each(Parameter::check),
            Parameter::Timestamp(at) if !at.is_in_range() => {
                Err(Error::invalid("the time is outside of the years 1 to 9999"))
            }
            _ => Ok(()),
        }
    }
}

/// The values of the placeholders `:name` in the SQL of a request, by name. Those that it does not use are
/// ignored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Parameters(BTreeMap<String, Parameter>);

impl Parameters {
    /// No parameters.
    pub const fn new() -> Self {
        Parameters(BTreeMap::new())
    }

    /// Sets a parameter, and returns its former value.
    pub fn insert(&mut self, name: impl Into<String>, value: impl Into<Parameter>) -> Option<Parameter> {
        self.0.insert(name.into(), value.into())
    }

    /// The value of a parameter.
    pub fn get(&self, name: &str) -> Option<&Parameter> {
        self.0.get(name)
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The names and values, in the order of the names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Parameter)> + Clone {
        self.0.iter().map(|(name, value)| (name.as_str(), value))
    }

    /// An estimate of their memory, in bytes.
    pub fn bytes(&self) -> usize {
        self.values() * size_of::<Parameter>() + self.content_bytes()
    }

    /// Checks the parameters of a request.
    ///
    /// # Errors
    /// `invalid` beyond [`MAX_PARAMETER_VALUES`] or [`MAX_PARAMETER_BYTES`], for a name that no placeholder
    /// can have, a nested list, or a time that is out of range.
    pub fn check(&self) -> Result<()> {
        let values = self.values();
        let bytes = self.content_bytes();
        if values > MAX_PARAMETER_VALUES || bytes > MAX_PARAMETER_BYTES {
            return Err(Error::invalid(format!(
                "the parameters have {values} values and {bytes} bytes, but the limits are \
                 {MAX_PARAMETER_VALUES} and {MAX_PARAMETER_BYTES}"
            ))
            .hint("divide a long list among several requests"));
        }

        for (name, value) in self.iter() {
            if name.is_empty() || name.starts_with(':') || name.len() > 2 * MAX_NAME_BYTES {
                return Err(Error::invalid(format!("`{}` cannot name a parameter", shown_name(name)))
                    .hint("the parameter of the placeholder `:min` is named `min`"));
            }
            value.check().map_err(|error| error.within(format_args!("parameter `{}`", shown_name(name))))?;
        }
        Ok(())
    }

    /// The number of values. Each element of a list counts, and an empty list counts as one.
    fn values(&self) -> usize {
        self.0.values().map(|value| value.elements().len().max(1)).sum()
    }

    fn content_bytes(&self) -> usize {
        self.iter().map(|(name, value)| name.len() + value.content_bytes()).sum()
    }
}

impl<N: Into<String>, V: Into<Parameter>> FromIterator<(N, V)> for Parameters {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(pairs: I) -> Self {
        Parameters(pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

impl From<Scalar<'_>> for Parameter {
    fn from(value: Scalar<'_>) -> Self {
        match value {
            Scalar::Null => Parameter::Null,
            Scalar::Bool(value) => value.into(),
            Scalar::I32(value) => value.into(),
            Scalar::I64(value) => value.into(),
            Scalar::F32(value) => value.into(),
            Scalar::F64(value) => value.into(),
            Scalar::Str(text) => text.into(),
            Scalar::Bytes(bytes) => Parameter::Bytes(bytes.to_vec()),
            Scalar::Timestamp(at) => at.into(),
            Scalar::Vector(vector) => Parameter::Vector(vector.iter().collect()),
            Scalar::List(list) if list.is_empty() => Parameter::EmptyList(list.kind()),
            Scalar::List(list) => Parameter::List(list.iter().map(Parameter::from).collect()),
        }
    }
}

macro_rules! from {
    ($($from:ty => $variant:ident),*) => {$(
        impl From<$from> for Parameter {
            fn from(value: $from) -> Self {
                Parameter::$variant(value.into())
            }
        }
    )*};
}

from!(bool => Bool, i32 => Int, u32 => Int, i64 => Int, f32 => Float, f64 => Float, &str => Str, String => Str);
from!(Timestamp => Timestamp);

impl From<std::time::Duration> for Parameter {
    fn from(duration: std::time::Duration) -> Self {
        Parameter::Interval(duration.as_millis().try_into().unwrap_or(i64::MAX))
    }
}

impl<T: Into<Parameter>> From<Option<T>> for Parameter {
    fn from(value: Option<T>) -> Self {
        value.map_or(Parameter::Null, Into::into)
    }
}

impl<T: Into<Parameter>> From<Vec<T>> for Parameter {
    fn from(values: Vec<T>) -> Self {
        Parameter::List(values.into_iter().map(Into::into).collect())
    }
}

impl<T: Into<Parameter>, const N: usize> From<[T; N]> for Parameter {
    fn from(values: [T; N]) -> Self {
        Vec::from(values).into()
    }
}
