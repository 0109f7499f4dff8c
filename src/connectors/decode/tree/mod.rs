//! Records as trees of typed values: the common form of Avro and of Kafka Connect's JSON.
//!
//! Both formats can carry a schema that says more than JSON does, for example that some bytes are a decimal
//! or that a number is a date. Such a record is parsed into a [`Datum`], with those types applied. Debezium's
//! change events are read from this form too, whichever of the two formats they come in. [`Row`] presents a
//! tree to the source connector's [`Mapping`], which builds a row, and asks for the fields that it needs by
//! their path (an [`Input`]).

pub(crate) mod connect;
mod json;
mod logical;

use std::borrow::Cow;

use embergrid_base::row::{Kind, Scalar, parse_lossless, scalar_to_json};
use embergrid_row_files::logical::time_text;
use embergrid_types::{Error, Result};
use serde_json::Value;

pub(crate) use self::logical::{Logical, infinite_time};
use super::{Field, Fields, Input, Mapping, Step};

/// The most values that one tree may have.
pub(crate) const MAX_VALUES: usize = 100_000;

/// An `f64` keeps any 15 decimal digits. So it holds a number exactly if its digits, without the decimal
/// point, are below this.
const EXACT_BELOW: f64 = 1e15;

/// A decoded value. It borrows its strings and bytes where it can.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Datum<'a> {
    /// Null, a boolean, a number or a timestamp.
    Scalar(Scalar<'static>),
    Str(Cow<'a, str>),
    /// A JSON string without a schema, which may also stand for bytes or a decimal.
    Untyped(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    /// A decimal number, as its exact text.
    Decimal(String),
    /// A JSON number that may have had more digits than a float holds.
    Rounded(f64),
    /// The time since midnight. A tick is 10^-`places` seconds.
    TimeOfDay {
        ticks: i64,
        places: u32,
    },
    Array(Vec<Datum<'a>>),
    /// A record or a map.
    Record(Vec<Member<'a>>),
    /// A description of a value that cannot be converted. It is an error only if the source reads it.
    Invalid(&'static str),
}

/// A field of a record, or an entry of a map.
pub(crate) type Member<'a> = (Cow<'a, str>, Datum<'a>);

impl<'a> Datum<'a> {
    /// The members of a record. Any other value has none.
    pub(super) fn members(&self) -> &[Member<'a>] {
        if let Datum::Record(members) = self { members } else { &[] }
    }

    pub(super) fn member(&self, name: &str) -> Option<&Self> {
        self.members().iter().find(|(member, _)| member == name).map(|(_, datum)| datum)
    }

    /// The items of an array. Any other value has none.
    pub(super) fn items(&self) -> &[Self] {
        if let Datum::Array(items) = self { items } else { &[] }
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self, Datum::Scalar(Scalar::Null))
    }

    pub(super) fn integer(&self) -> Option<i64> {
        match self {
            Datum::Scalar(Scalar::I32(number)) => Some(i64::from(*number)),
            Datum::Scalar(Scalar::I64(number)) => Some(*number),
            _ => None,
        }
    }

    pub(super) fn text(&self) -> Option<&str> {
        if let Datum::Str(text) | Datum::Untyped(text) = self { Some(text) } else { None }
    }

    /// The text of the member of this name, if that is a string.
    pub(super) fn text_of(&self, member: &str) -> Option<&str> {
        self.member(member)?.text()
    }

    fn bytes(&self) -> Option<&[u8]> {
        if let Datum::Bytes(bytes) = self { Some(bytes) } else { None }
    }

    /// An upper bound of the bytes that a copy takes.
    pub(crate) fn size(&self) -> usize {
        let content = match self {
            Datum::Str(text) | Datum::Untyped(text) => text.len(),
            Datum::Decimal(text) => text.len(),
            Datum::Bytes(bytes) => bytes.len(),
            Datum::Array(items) => items.iter().map(Datum::size).sum(),
            Datum::Record(members) => members.iter().map(|(name, datum)| name.len() + datum.size()).sum(),
            Datum::Scalar(_) | Datum::Rounded(_) | Datum::TimeOfDay { .. } | Datum::Invalid(_) => 0,
        };
        size_of::<Member<'_>>() + content
    }

    /// Follows an input's path through records and arrays. Returns the value that it has reached, and the
    /// remaining steps, which may lead into the JSON within a string. `None` if a member or an element is
    /// absent.
    pub(super) fn find<'i>(&self, input: &'i Input) -> Option<(&Self, &'i [Step])> {
        // A member that is named `a.b` takes precedence over the member `b` of `a`.
        if input.path.len() > 1
            && let Some(exact) = self.member(&input.name)
        {
            return Some((exact, &[]));
        }

        let mut datum = self;
        let mut path = &input.path[..];
        while let (Datum::Record(_) | Datum::Array(_), [step, rest @ ..]) = (datum, path) {
            datum = match step {
                Step::Member(name) => datum.member(name)?,
                // A path counts elements from 1.
                Step::Element(number) => datum.items().get(number - 1)?,
            };
            path = rest;
        }
        Some((datum, path))
    }

    /// Converts it to the form that a mapping takes. Fails if it is or contains an [invalid](Datum::Invalid)
    /// value.
    pub(super) fn field(&self) -> Result<Field<'_>> {
        Ok(match self {
            Datum::Scalar(scalar) => Field::Scalar(*scalar),
            Datum::Str(text) => Field::Scalar(Scalar::Str(text)),
            Datum::Bytes(bytes) => Field::Scalar(Scalar::Bytes(bytes)),
            Datum::Decimal(text) => Field::Text(text.as_str().into()),
            _ => Field::Json(self.to_json()?),
        })
    }

    pub(crate) fn to_json(&self) -> Result<Value> {
        match self {
            Datum::Scalar(scalar) => Ok(scalar_to_json(*scalar)),
            Datum::Str(text) | Datum::Untyped(text) => Ok(Value::from(&**text)),
            Datum::Bytes(bytes) => Ok(scalar_to_json(Scalar::Bytes(bytes))),
            Datum::Decimal(text) => Ok(parse_lossless(text).unwrap_or_else(|_| text.as_str().into())),
            Datum::Rounded(number) => Ok(Value::from(*number)),
            Datum::TimeOfDay { ticks, .. } => Ok(Value::from(*ticks)),
            Datum::Array(items) => items.iter().map(Datum::to_json).collect(),
            Datum::Record(members) => {
                members.iter().map(|(name, datum)| datum.to_json().map(|json| (&**name, json))).collect()
            }
            Datum::Invalid(what) => Err(Error::invalid(format!("cannot read {what}"))),
        }
    }
}

impl Fields for Datum<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        let Some((datum, rest)) = self.find(input) else { return Ok(None) };
        datum.field()?.follow(rest)
    }
}

/// A tree as the value of a record. Unlike a bare [`Datum`], it knows the types of the columns that its
/// fields go to.
pub(super) struct Row<'a> {
    pub(super) datum: &'a Datum<'a>,
    pub(super) mapping: &'a Mapping,
}

impl Fields for Row<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        let Some((datum, rest)) = self.datum.find(input) else { return Ok(None) };

        let goes_to_str = || self.mapping.kinds(input).any(|kind| kind == Kind::Str);
        match (datum, rest) {
            // A `str` column gets a time of day as `12:30:01.5`, and any other column gets its ticks.
            (Datum::TimeOfDay { ticks, places }, []) if goes_to_str() => {
                Ok(Some(Field::Text(time_text(*ticks, *places).into())))
            }
            // A `str` column needs all digits of a number, and the tree no longer has them.
            (Datum::Rounded(_), []) if goes_to_str() => {
                Err(Error::invalid(format!("the number in `{}` would lose digits", input.name))
                    .hint("send it as a string, or with Kafka Connect's `decimal.format=BASE64`"))
            }
            _ => {
                let field =
                    datum.field().map_err(|error| error.within(format_args!("field `{}`", input.name)))?;
                field.follow(rest)
            }
        }
    }
}
