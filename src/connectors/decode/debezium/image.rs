//! A row image: the fields of a row before or after a change that Debezium reports.
//!
//! The source connector's [`Mapping`] builds a write from the fields that it asks for, its *inputs*. An
//! [`Image`] answers those requests, and handles the values that Debezium writes in its own way: the
//! placeholder for an unchanged value, infinite times, and decimals in base64. It also supplies the fields of
//! the event around the row, such as `__op`.

use base64::{Engine, engine::general_purpose::STANDARD};
use embergrid_base::row::{Kind, ListKind, Scalar, special_float};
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

/// One row of a change event.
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

    /// Whether a field is in the table's primary key, which Debezium writes as the record's key.
    pub(super) fn is_primary(&self, metadata: &Metadata<'_>, input: &Input) -> bool {
        if metadata.has_key_fields() {
            matches!(metadata.in_key(input), Ok(Some(_)))
        } else {
            // The record has no key that names its fields, as in a file. Assume that the table has the map's
            // key.
            self.row.mapping.id_inputs().any(|id| id.name == input.name)
        }
    }

    /// Whether a field is in a column of the table, but outside its primary key.
    pub(super) fn is_outside_key(&self, metadata: &Metadata<'_>, input: &Input) -> bool {
        self.column(input).is_some() && !is_added(&input.name) && !self.is_primary(metadata, input)
    }

    /// Whether an expression or a column takes this input as a number.
    fn is_read_as_number(&self, input: &Input) -> bool {
        input.is_number || self.row.mapping.kinds(input).any(is_number)
    }
}

/// Whether a field comes from Debezium, and not from the table.
pub(super) fn is_added(name: &str) -> bool {
    name.starts_with("__")
}

impl Fields for Image<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        let Some(value) = self.column(input) else {
            // The row has no such column, but the name may be that of a field of the event, such as
            // `__table`.
            return self.event.added_field(&input.name).map(Datum::field).transpose();
        };

        if is_unavailable(value) {
            return Ok(Some(Field::Unchanged));
        }

        // Without a schema, only the type of the map's column says that the string `infinity` is a time.
        if let Datum::Untyped(text) = value
            && let Some(time) = infinite_time(text)
            && self.row.mapping.kinds(input).any(|kind| kind == Kind::Timestamp)
        {
            return Ok(Some(Field::Scalar(Scalar::Timestamp(time))));
        }

        // Without a schema, a string for a number may be its digits or its bytes in base64. Reject it instead
        // of storing a wrong number.
        if input.path.len() == 1 && may_be_decimal(value) && self.is_read_as_number(input) {
            return Err(ambiguous_decimal(input));
        }

        self.row.get(input)
    }
}

fn ambiguous_decimal(input: &Input) -> Error {
    let message =
        format!("the field `{}` may be a decimal in base64, and the record has no schema", input.name);
    let hint = format!(
        "set Debezium's `decimal.handling.mode=double`, or `value.converter.schemas.enable=true`; \
         if that mode is `string`, read `CAST({} AS DOUBLE)` in its place",
        input.name
    );
    Error::invalid(message).hint(hint)
}

fn is_number(kind: Kind) -> bool {
    kind.is_numeric() || matches!(kind, Kind::Vector(_) | Kind::List(ListKind::I64))
}

/// Whether a value is the placeholder for an unchanged one. Debezium fits the placeholder to the column's
/// type, so an array has it as its only element, an array of integers has one element for each of its bytes,
/// and a map has it as a key.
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

/// Whether a value without a schema may be a decimal in Debezium's default mode, which writes its bytes in
/// base64. Even `"1234"` may: it is -26588.24 at scale 2.
fn may_be_decimal(value: &Datum<'_>) -> bool {
    match value {
        Datum::Untyped(text) => {
            !text.is_empty() && special_float(text).is_none() && STANDARD.decode(text.as_bytes()).is_ok()
        }
        Datum::Array(items) => items.iter().any(may_be_decimal),
        // A decimal without a fixed scale is a record of `scale` and `value`.
        _ => value.member("scale").is_some() && value.member("value").is_some_and(may_be_decimal),
    }
}
