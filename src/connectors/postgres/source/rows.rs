//! Presents a row of a table as the fields that a source's mapping reads.
//!
//! PostgreSQL sends every value as text, both in a snapshot and in the replication stream. The mapping asks
//! for *inputs*, which are names or paths such as `doc.items[1]`. A [`Layout`] resolves each input to a
//! column once for all rows. A [`Row`] borrows the text, and converts a value only when it is asked for.

use std::{borrow::Cow, cell::OnceCell, collections::BTreeMap};

use bytes::Bytes;
use embergrid_base::{
    row,
    row::{Scalar, parse_lossless},
};
use embergrid_core::ingest::DeadLetter;
use embergrid_types::{Error, Offset, Result, Timestamp};
use pg_walstream::protocol::TupleData;
use serde_json::Value;
use tokio_postgres::types::{Kind, Type};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    decode::{Field, Fields, Headers, Input, Mapping, Step},
    postgres::{error::failed, session::Session, text},
    source::{Context, Decoded, Item, context::Operation},
};

/// The base type of each domain of a database.
#[derive(Default)]
pub(super) struct Domains(BTreeMap<u32, u32>);

impl Domains {
    pub(super) async fn load(session: &Session) -> Result<Self> {
        let rows = session.rows("SELECT oid, typbasetype FROM pg_type WHERE typtype = 'd'", &[]).await?;
        let pairs = rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?)));
        pairs.collect::<std::result::Result<_, _>>().map(Domains).map_err(failed)
    }

    /// The built-in type as which values of a type are parsed. A domain resolves to its base type, and any
    /// other user-defined type to text.
    fn resolve(&self, type_id: u32) -> Type {
        let bases = std::iter::successors(Some(type_id), |id| self.0.get(id).copied());
        // No chain is longer than the number of domains, so the bound only guards against a cycle.
        bases.take(self.0.len() + 1).find_map(Type::from_oid).unwrap_or(Type::TEXT)
    }
}

/// The columns of a row, and the one that each input of a mapping reads.
pub(super) struct Layout {
    columns: Vec<(String, Type)>,
    /// For each input, the index of its column, and the number of steps of its path that the column's name
    /// takes up. The remaining steps lead into the value.
    by_input: Vec<Option<(usize, usize)>>,
    /// The columns that a dead letter, the stored record of a row that was given up, keeps for its retry.
    pub(super) kept: Vec<usize>,
}

impl Layout {
    pub(super) fn new(mapping: &Mapping, domains: &Domains, columns: &[(&str, u32)]) -> Self {
        let mut columns: Vec<_> =
            columns.iter().map(|(name, id)| ((*name).to_owned(), domains.resolve(*id))).collect();
        let by_input = mapping.inputs().iter().map(|input| locate(&columns, input)).collect();

        // A date stays text, unless a timestamp reads it.
        for (name, kind) in columns.iter_mut().filter(|(_, kind)| *kind == Type::DATE) {
            let mut readers = mapping
                .inputs()
                .iter()
                .filter(|input| input.name == *name)
                .flat_map(|input| mapping.kinds(input));
            if !readers.any(|kind| kind == row::Kind::Timestamp) {
                *kind = Type::TEXT;
            }
        }

        // A retry that reads the row from the table again needs only its key. Any other needs all that is
        // read.
        let mut layout = Layout { columns, by_input, kept: Vec::new() };
        layout.kept = if super::retry::asks_upstream(mapping) {
            mapping.key_inputs().filter_map(|input| layout.column(input)).collect()
        } else {
            (0..layout.columns.len()).filter(|column| layout.reads(*column)).collect()
        };
        layout
    }

    /// Whether the table has a column for an input.
    pub(super) fn has(&self, input: &Input) -> bool {
        self.by_input[input.index].is_some()
    }

    /// The column that an input reads.
    pub(super) fn column(&self, input: &Input) -> Option<usize> {
        self.by_input[input.index].map(|(column, _)| column)
    }

    /// Whether any input reads a column.
    pub(super) fn reads(&self, column: usize) -> bool {
        self.by_input.iter().flatten().any(|(read, _)| *read == column)
    }

    /// The row of these cells: the text of each column, or none for null.
    pub(super) fn row<'a>(&'a self, cells: impl Iterator<Item = Option<&'a [u8]>>) -> Row<'a> {
        Row { layout: self, cells: Cells::Texts(cells.collect()), bytes: OnceCell::new() }
    }

    /// The row of a streamed tuple. An update leaves out the large (TOAST) values that it has not changed.
    /// They are taken from `old`, which has them if they are part of the replica identity.
    pub(super) fn tuple<'a>(&'a self, tuple: &'a TupleData, old: Option<&'a TupleData>) -> Row<'a> {
        Row { layout: self, cells: Cells::Tuple { tuple, old }, bytes: OnceCell::new() }
    }
}

/// Finds the column that has an input's name, or else the document or array with which its path begins.
/// Returns an entry of [`Layout::by_input`].
fn locate(columns: &[(String, Type)], input: &Input) -> Option<(usize, usize)> {
    let has_parts = |kind: &Type| {
        matches!(*kind, Type::JSON | Type::JSONB | Type::TEXT | Type::VARCHAR)
            || matches!(kind.kind(), Kind::Array(_))
    };
    input.splits().find_map(|(prefix, rest)| {
        let column =
            columns.iter().position(|(name, kind)| name == prefix && (rest.is_empty() || has_parts(kind)))?;
        Some((column, input.path.len() - rest.len()))
    })
}

/// One row of a table.
pub(super) struct Row<'a> {
    layout: &'a Layout,
    cells: Cells<'a>,
    /// One slot for each column, allocated when the first `bytea` is read.
    bytes: OnceCell<Vec<ByteaSlot>>,
}

/// The value of a `bytea`, for a field to borrow; none if its text is malformed.
type ByteaSlot = OnceCell<Option<Vec<u8>>>;

enum Cells<'a> {
    /// The text of each column, or `None` for null, as from a query.
    Texts(Vec<Option<&'a [u8]>>),
    /// A tuple of the replication stream, with the old tuple of its change.
    Tuple { tuple: &'a TupleData, old: Option<&'a TupleData> },
}

struct Cell<'a> {
    text: Option<&'a [u8]>,
    /// Whether an update has left the value out. Its `text` is then `None`, although it is not null.
    is_unchanged: bool,
}

impl Row<'_> {
    #[inline]
    fn cell(&self, index: usize) -> Option<Cell<'_>> {
        match &self.cells {
            Cells::Texts(texts) => Some(Cell { text: *texts.get(index)?, is_unchanged: false }),
            Cells::Tuple { tuple, old } => {
                let mut column = tuple.get_column(index)?;
                if column.is_unchanged()
                    && let Some(old) = old
                    && let Some(old_column) = old.get_column(index)
                    && old_column.is_text()
                {
                    column = old_column;
                }

                let text = if column.is_text() { Some(column.as_bytes()) } else { None };
                Some(Cell { text, is_unchanged: column.is_unchanged() })
            }
        }
    }

    fn cells(&self) -> impl Iterator<Item = Cell<'_>> {
        (0..).map_while(|index| self.cell(index))
    }

    /// Wraps the result of decoding this row in a record, with the columns that a retry would need. Only a
    /// record that could not be decoded gets the row's text, for its dead letter.
    pub(super) fn item(
        &self,
        operation: Operation,
        time: Option<Timestamp>,
        offset: Offset,
        decoded: Result<Option<Decoded>>,
    ) -> Item {
        let payload = if decoded.is_ok() { Bytes::new() } else { self.to_json() };

        let mut columns = Headers::default();
        for &index in &self.layout.kept {
            if let Some(cell) = self.cell(index)
                && !cell.is_unchanged
            {
                columns.push(self.layout.columns[index].0.as_bytes(), cell.text);
            }
        }

        Item {
            offset,
            decoded,
            payload,
            context: Context::Postgres { operation, columns, time, offset: Some(offset) },
        }
    }

    /// A hash of the text of some columns.
    pub(super) fn hash(&self, columns: &[usize], seed: u64) -> u64 {
        let cells = columns.iter().filter_map(|index| self.cell(*index));
        cells.fold(seed, |hash, cell| xxh3_64_with_seed(cell.text.unwrap_or(b"\0"), hash))
    }

    /// The bytes of its text.
    pub(super) fn size(&self) -> usize {
        self.cells().filter_map(|cell| cell.text).map(<[u8]>::len).sum()
    }

    /// The columns that the mapping reads as a JSON object, for a dead letter.
    pub(super) fn to_json(&self) -> Bytes {
        let mut members = serde_json::Map::new();
        for (index, ((name, _), cell)) in self.layout.columns.iter().zip(self.cells()).enumerate() {
            if !self.layout.reads(index) || cell.is_unchanged {
                continue;
            }
            let text = cell
                .text
                .map(|text| String::from_utf8_lossy(&text[..text.len().min(DeadLetter::RECORD_BYTES)]));
            members.insert(name.clone(), Value::from(text));
        }
        Value::Object(members).to_string().into()
    }
}

impl Fields for Row<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        let Some((column, steps)) = self.layout.by_input[input.index] else { return Ok(None) };
        let (name, kind) = &self.layout.columns[column];
        let invalid = || {
            Error::invalid(format!("the column `{name}` has a value of type {kind} that cannot be converted"))
        };

        let cell = self.cell(column).ok_or_else(invalid)?;
        let Some(text) = cell.text else {
            return Ok(Some(if cell.is_unchanged { Field::Unchanged } else { Field::Scalar(Scalar::Null) }));
        };
        let text = str::from_utf8(text).map_err(|_| invalid())?;
        let slot = || &self.bytes.get_or_init(|| vec![OnceCell::new(); self.layout.columns.len()])[column];
        let field = convert(kind, text, slot).ok_or_else(invalid)?;

        // The rest of the input's path leads into the value. An array whose text begins with its bounds does
        // not count from 1.
        match &input.path[steps..] {
            [] => Ok(Some(field)),
            path if matches!(kind.kind(), Kind::Array(_)) && text.starts_with('[') => {
                let Some(path) = rebased(path, text) else { return Ok(None) };
                field.follow(&path)
            }
            path => field.follow(path),
        }
    }
}

/// Translates a path into an array with explicit bounds, so that its subscripts count from 1. In
/// `[0:1]={7,8}`, subscript 1 is the second element. Returns `None` if a subscript is below its bound.
fn rebased(path: &[Step], array: &str) -> Option<Vec<Step>> {
    let mut path = path.to_vec();
    for (step, bounds) in path.iter_mut().zip(array.split_once('=')?.0.split('[').skip(1)) {
        if let Step::Element(number) = step {
            let lower: i32 = bounds.split_once(':')?.0.parse().ok()?;
            let shift = (1 - i64::from(lower)).try_into().ok()?;
            *number = number.checked_add_signed(shift).filter(|number| *number > 0)?;
        }
    }
    Some(path)
}

/// Converts the text of a value to a field; `None` if it is malformed. Numbers and documents stay text, which
/// the map's column parses, so no digit is lost on the way.
fn convert<'a>(kind: &Type, text: &'a str, slot: impl FnOnce() -> &'a ByteaSlot) -> Option<Field<'a>> {
    Some(match (kind, kind.kind()) {
        (&Type::BOOL, _) => Field::Scalar(Scalar::Bool(text == "t")),
        // PostgreSQL ignores the padding of a `char(n)` in comparisons, and drops it in a cast to `text`.
        (&Type::BPCHAR, _) => Field::Text(Cow::Borrowed(text.trim_end_matches(' '))),
        (&Type::BYTEA, _) => {
            Field::Scalar(Scalar::Bytes(slot().get_or_init(|| text::parse_bytes(text)).as_ref()?))
        }
        (&Type::TIMESTAMP | &Type::TIMESTAMPTZ | &Type::DATE, _) => {
            Field::Scalar(Scalar::Timestamp(text::parse_time(text)?))
        }
        (_, Kind::Array(element_kind)) => {
            let array = text::parse_array(text, &|text| element(element_kind, text))?;
            Field::Text(array.to_string().into())
        }
        _ => Field::Text(Cow::Borrowed(text)),
    })
}

/// Converts an element of an array to JSON.
fn element(kind: &Type, text: String) -> Value {
    match *kind {
        Type::BOOL => Value::Bool(text == "t"),
        Type::BPCHAR => text.trim_end_matches(' ').into(),
        Type::INT2
        | Type::INT4
        | Type::INT8
        | Type::FLOAT4
        | Type::FLOAT8
        | Type::NUMERIC
        | Type::JSON
        | Type::JSONB => parse_lossless(&text).unwrap_or(Value::String(text)),
        _ => Value::String(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The field at a path such as `items[1].sku`.
    fn input(index: usize, path: &str) -> Input {
        let parsed = embergrid_definitions::expr::RecordExpr::parse(path).unwrap();
        Input::new(index, parsed.as_field().unwrap().steps.clone())
    }

    #[test]
    fn fields_are_found_by_name_and_by_path() {
        let columns = [("doc", Type::JSONB), ("ok", Type::BOOL), ("v", Type::FLOAT4_ARRAY)];
        let columns = columns.map(|(name, kind)| (name.to_owned(), kind)).to_vec();
        let names = ["doc.a.b", "doc.c", "ok", "v", "ok.x"];
        let layout = Layout {
            kept: Vec::new(),
            by_input: names.iter().map(|name| locate(&columns, &input(0, name))).collect(),
            columns,
        };
        let row =
            layout.row([r#"{"a":{"b":7}}"#, "t", "{1.5,2}"].into_iter().map(|text| Some(text.as_bytes())));
        let get = |index: usize| row.get(&input(index, names[index])).unwrap();
        assert!(matches!(get(0), Some(Field::Json(value)) if value == 7));
        assert!(matches!(get(2), Some(Field::Scalar(Scalar::Bool(true)))));
        assert!(matches!(get(3), Some(Field::Text(text)) if text == "[1.5,2]"));
        assert!(get(1).is_none() && get(4).is_none());
    }

    #[test]
    fn padding_and_subscripts_are_those_of_postgres() {
        let padded = convert(&Type::BPCHAR, " a  ", || unreachable!());
        assert!(matches!(padded, Some(Field::Text(text)) if text == " a"));

        let first = |array| rebased(&[Step::Element(1)], array);
        assert!(matches!(first("[0:1]={7,8}").as_deref(), Some([Step::Element(2)])));
        assert!(first("[2:3]={7,8}").is_none());
    }

    #[test]
    fn a_numeric_in_an_array_keeps_the_digits_of_an_integer() {
        assert_eq!(element(&Type::NUMERIC, "18446744073709551617".into()), "18446744073709551617");
    }
}
