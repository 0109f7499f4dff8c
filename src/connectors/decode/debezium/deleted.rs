//! The row of a delete.
//!
//! By default PostgreSQL logs only the primary key of a deleted row. Debezium fills the other columns with
//! dummies: null, zero, or the column's default. Nothing in the event marks them.

use embergrid_base::row::Scalar;
use embergrid_types::{Error, Result, Timestamp};

use super::image::{Image, is_added};
use crate::decode::{Field, Fields, Input, Metadata, Old, tree::Datum};

/// The most columns of a primary key in PostgreSQL.
const MAX_KEY_COLUMNS: usize = 32;

/// The fields of a deleted row that are real.
pub(super) struct Deleted<'a> {
    metadata: &'a Metadata<'a>,
    image: &'a Image<'a>,
    /// Whether the map has another key than the table. A delete then needs the whole row, and `where` must
    /// see it, since several rows of the table may have that key. Otherwise the removal is right whatever the
    /// row was.
    is_whole: bool,
}

impl<'a> Deleted<'a> {
    pub(super) fn new(metadata: &'a Metadata<'a>, image: &'a Image<'a>) -> Self {
        let is_other = |input: &Input| image.is_outside_key(metadata, input);
        Deleted { metadata, image, is_whole: image.row.mapping.id_inputs().any(is_other) }
    }

    pub(super) fn old(&self) -> Old<'_> {
        if self.is_whole { Old::Row(self) } else { Old::Key(self) }
    }

    /// Whether a part of the map's key or affinity is a dummy. A zero is real if any other column has a
    /// value.
    fn is_dummy(&self, input: &Input) -> bool {
        let has_values = || {
            let columns = self.image.row.datum.members().iter();
            let set = columns.filter(|(name, value)| !is_added(name) && !is_zero(value));
            set.enumerate().any(|(at, (name, _))| {
                at == MAX_KEY_COLUMNS || !self.image.is_primary(self.metadata, &Input::named(name))
            })
        };
        let is_dummy = |value: &Datum<'_>| {
            value.is_null() || value.text() == Some("") || (is_zero(value) && !has_values())
        };
        self.image.column(input).is_some_and(is_dummy) && !self.image.is_primary(self.metadata, input)
    }
}

impl Fields for Deleted<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        let mapping = self.image.row.mapping;
        let is_key = mapping.key_inputs().any(|key| key.index == input.index);
        if let Some(dummy) = mapping.key_inputs().find(|key| self.is_dummy(key)) {
            return Err(Error::invalid(format!(
                "the delete has no value of `{}`, which identifies its row in the map",
                dummy.name
            ))
            .hint("let the origin send whole rows: in PostgreSQL, with REPLICA IDENTITY FULL"));
        }
        let is_real =
            self.is_whole || is_key || is_added(&input.name) || self.image.is_primary(self.metadata, input);
        if is_real { self.image.get(input) } else { Ok(None) }
    }
}

/// Whether a value is the dummy of a column without a default.
fn is_zero(value: &Datum<'_>) -> bool {
    let has_only_zeros = |text: &str| text.bytes().all(|byte| b"0.-:Z".contains(&byte));
    match value {
        Datum::Scalar(Scalar::Null | Scalar::Bool(false) | Scalar::Timestamp(Timestamp(0))) => true,
        Datum::Scalar(number) => number.as_f64() == Some(0.0),
        Datum::Str(text) | Datum::Untyped(text) => {
            matches!(&**text, "AA==" | "{}") || has_only_zeros(text.trim_start_matches("1970-01-01T"))
        }
        Datum::Decimal(text) => has_only_zeros(text),
        Datum::Bytes(bytes) => bytes.is_empty(),
        Datum::TimeOfDay { ticks, .. } => *ticks == 0,
        Datum::Array(items) => items.is_empty(),
        Datum::Record(members) => members.iter().all(|(_, member)| is_zero(member)),
        Datum::Rounded(_) | Datum::Invalid(_) => false,
    }
}
