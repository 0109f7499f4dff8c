//! Records as trees of typed values: the common form of Avro and of Kafka Connect's JSON.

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

/// The most values of a tree.
pub(crate) const MAX_VALUES: usize = 100_000;

/// A float holds all digits of the numbers below this, counted in their last decimal place.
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
    Decimal(String),
    /// A JSON number that may have had more digits than a float holds.
    Rounded(f64),
    /// The time since midnight, in a unit with so many decimal places of a second.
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
    pub(super) fn members(&self) -> &[Member<'a>] {
        if let Datum::Record(members) = self { members } else { &[] }
    }

    pub(super) fn member(&self, name: &str) -> Option<&Self> {
        self.members().iter().find(|(member, _)| member == name).map(|(_, datum)| datum)
    }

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

    /// Follows an input's path through records and arrays. Returns the last value, and the steps that remain
    /// within it.
    pub(super) fn find<'i>(&self, input: &'i Input) -> Option<(&Self, &'i [Step])> {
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
                Step::Element(number) => datum.items().get(number - 1)?,
            };
            path = rest;
        }
        Some((datum, path))
    }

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
        self.find(input).map_or(Ok(None), |(datum, rest)| datum.field()?.follow(rest))
    }
}

/// A tree as the value of a record, whose fields go to columns of known types.
pub(super) struct Row<'a> {
    pub(super) datum: &'a Datum<'a>,
    pub(super) mapping: &'a Mapping,
}

impl Fields for Row<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        match self.datum.find(input) {
            Some((Datum::TimeOfDay { ticks, places }, []))
                if self.mapping.kinds(input).any(|kind| kind == Kind::Str) =>
            {
                Ok(Some(Field::Text(time_text(*ticks, *places).into())))
            }
            Some((Datum::Rounded(_), [])) if self.mapping.kinds(input).any(|kind| kind == Kind::Str) => {
                Err(Error::invalid(format!("the number in `{}` would lose digits", input.name))
                    .hint("send it as a string, or with Kafka Connect's `decimal.format=BASE64`"))
            }
            Some((datum, rest)) => datum
                .field()
                .map_err(|error| error.within(format_args!("field `{}`", input.name)))?
                .follow(rest),
            None => Ok(None),
        }
    }
}
