//! A row image: the fields of a row before or after a change.

use base64::{Engine, engine::general_purpose::STANDARD};
use embergrid_base::row::{Kind, Scalar, special_float};
use embergrid_types::{Error, Result};

use super::event::Event;
use crate::decode::{
    Field, Fields, Input, Mapping, Metadata,
    tree::{Datum, Row, infinite_time},
};

/// Debezium's placeholder for a large value that an update has not changed.
const UNAVAILABLE: &str = "__debezium_unavailable_value";
/// The placeholder as bytes in base64 and in hex, as a UUID, and as an `hstore`.
const ENCODED_UNAVAILABLE: [&str; 4] = [
    "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==",
    "5f5f646562657a69756d5f756e617661696c61626c655f76616c7565",
    "b68a35a7-17ad-35b3-af2a-ae46edb4545a",
    r#"{"__debezium_unavailable_value":"__debezium_unavailable_value"}"#,
];

pub(super) struct Image<'a> {
    pub(super) row: Row<'a>,
    event: &'a Event<'a>,
}

impl<'a> Image<'a> {
    pub(super) fn new(mapping: &'a Mapping, event: &'a Event<'a>, datum: &'a Datum<'a>) -> Self {
        Image { row: Row { datum, mapping }, event }
    }

    /// The number of the row's columns.
    pub(super) fn width(&self) -> usize {
        self.row.datum.members().len()
    }

    /// The value of the table's column in which an input's path begins.
    pub(super) fn column(&self, input: &Input) -> Option<&'a Datum<'a>> {
        input.splits().find_map(|(name, _)| self.row.datum.member(name))
    }

    /// Whether a field is in the table's primary key. If the record's key does not name that, the map's key
    /// stands for it.
    pub(super) fn is_primary(&self, metadata: &Metadata<'_>, input: &Input) -> bool {
        match metadata.has_key_fields() {
            true => matches!(metadata.in_key(input), Ok(Some(_))),
            false => self.row.mapping.id_inputs().any(|id| id.name == input.name),
        }
    }

    /// Whether a field is in a column of the table, but outside its primary key.
    pub(super) fn is_outside_key(&self, metadata: &Metadata<'_>, input: &Input) -> bool {
        self.column(input).is_some() && !is_added(&input.name) && !self.is_primary(metadata, input)
    }
}

/// Whether a field comes from Debezium, and not from the table.
pub(super) fn is_added(name: &str) -> bool {
    name.starts_with("__")
}

impl Fields for Image<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        let goes_to = |is_kind: fn(Kind) -> bool| self.row.mapping.kinds(input).any(is_kind);
        match self.column(input) {
            None => self.event.added_field(&input.name).map(Datum::field).transpose(),
            Some(value) if is_unavailable(value) => Ok(Some(Field::Unchanged)),
            Some(Datum::Untyped(text)) if let Some(time) = infinite_time(text) && goes_to(|kind| kind == Kind::Timestamp) => {
                Ok(Some(Field::Scalar(Scalar::Timestamp(time))))
            }
            Some(value) if input.path.len() == 1 && may_be_decimal(value) && (input.is_number || goes_to(is_number)) => {
                Err(Error::invalid(format!("the field `{}` may be a decimal in base64, and the record has no schema", input.name))
                    .hint(format!(
                        "set Debezium's `decimal.handling.mode=double`, or `value.converter.schemas.enable=true`; if that mode is `string`, read `CAST({} AS DOUBLE)` in its place",
                        input.name
                    )))
            }
            Some(_) => self.row.get(input),
        }
    }
}

fn is_number(kind: Kind) -> bool {
    matches!(kind, Kind::I32 | Kind::I64 | Kind::F32 | Kind::F64 | Kind::Vector(_))
}

/// Whether a value is the placeholder. In an array of integers, that is one element for each of its bytes.
fn is_unavailable(value: &Datum<'_>) -> bool {
    match value {
        Datum::Str(text) | Datum::Untyped(text) => {
            text == UNAVAILABLE || ENCODED_UNAVAILABLE.contains(&&**text)
        }
        Datum::Bytes(bytes) => **bytes == *UNAVAILABLE.as_bytes(),
        Datum::Array(items) if let [only] = &items[..] => is_unavailable(only),
        Datum::Array(items) => {
            items.iter().map(Datum::integer).eq(UNAVAILABLE.bytes().map(|byte| Some(i64::from(byte))))
        }
        _ => value.member(UNAVAILABLE).is_some(),
    }
}

/// Whether a value without a schema may be a decimal in Debezium's default mode. Even `"1234"` may: it is
/// -26588.24 at scale 2.
fn may_be_decimal(value: &Datum<'_>) -> bool {
    match value {
        Datum::Untyped(text) => {
            !text.is_empty() && special_float(text).is_none() && STANDARD.decode(text.as_bytes()).is_ok()
        }
        Datum::Array(items) => items.iter().any(may_be_decimal),
        _ => value.member("scale").and(value.member("value")).is_some_and(may_be_decimal),
    }
}
