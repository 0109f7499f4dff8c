//! Turns the rows of a Parquet file into the keys and packed rows of a map. The file's columns are matched
//! against the map's schema by the same [`Plan`] as the header of a CSV file.

use std::{fmt::Display, fs::File, ops::Range};

use embergrid_base::{
    load::Fault,
    row::{
        Builder, EmptyKeys, Kind, Scalar, set_json,
        text::{set_elements, set_text},
    },
};
use embergrid_types::{Error, Key, KeyKind, KeyRef, Result};

use super::{Batch, Footer, Reader, Value};
use crate::{Cells, Line, Parsed, Shape, csv::Plan, export};

/// The prefix of the columns in which pandas stores an unnamed index.
const PANDAS_INDEX: &str = "__index_level_";

/// The rows of a file, numbered from 1.
pub(crate) struct Lines {
    /// `None` after the end or an error.
    reader: Option<Reader>,
    /// The current batch, and its remaining rows.
    batch: Option<(Batch, Range<u64>)>,
    packer: Packer,
}

/// Turns one row of a batch into a key and a packed row.
struct Packer {
    shape: Shape,
    plan: Plan,
    cells: Cells,
    /// The fields whose timestamps are in the time zone of the dialect.
    local_times: Vec<usize>,
    empty_keys: EmptyKeys,
}

impl Lines {
    pub(crate) fn new(file: File, shape: &Shape) -> Result<Self> {
        let footer = Footer::open(file)?;

        // The plan skips a column without a name, so the ignored ones get an empty name.
        let is_ignored = |name: &str| {
            let is_within =
                |parent: &String| name.strip_prefix(parent).is_some_and(|rest| rest.starts_with('.'));
            name != shape.key && (name.starts_with(PANDAS_INDEX) || shape.ignored.iter().any(is_within))
        };
        let header: Vec<_> = footer
            .names()
            .map(|name| if is_ignored(name) { String::new() } else { name.to_owned() })
            .collect();
        let plan = Plan::new(&header, shape)?;

        let mut fields: Vec<usize> = plan.cells.iter().map(|(field, _)| *field).collect();
        let is_local = |field: &usize| shape.dialect.timezone.is_some() && footer.is_local_time(*field);
        let local_times = fields.iter().copied().filter(is_local).collect();
        fields.extend(
            plan.vectors.iter().flat_map(|(fields, _)| fields).chain(&plan.affinity).chain([&plan.key]),
        );

        let cells = shape.dialect.cells()?;
        let packer =
            Packer { shape: shape.clone(), plan, cells, local_times, empty_keys: EmptyKeys::default() };
        Ok(Lines { reader: Some(footer.select(fields)?), batch: None, packer })
    }

    /// The columns that the file has, by index.
    pub(crate) fn columns(&self) -> Vec<usize> {
        self.packer.plan.columns()
    }
}

impl Iterator for Lines {
    type Item = Parsed;

    fn next(&mut self) -> Option<Parsed> {
        loop {
            if let Some((batch, rows)) = &mut self.batch
                && let Some(row) = rows.next()
            {
                let within = |error: Error| Fault::Row(error.within(format_args!("row {}", row + 1)));
                return Some(self.packer.line(batch, row).map_err(within));
            }

            let mut reader = self.reader.take()?;
            let batch = match reader.next_batch() {
                Ok(batch) => batch?,
                Err(error) => return Some(Err(Fault::Input(error))),
            };
            let rows = batch.rows();
            self.reader = Some(reader);
            self.batch = Some((batch, rows));
        }
    }
}

impl Packer {
    fn line(&mut self, batch: &Batch, row: u64) -> Result<Line> {
        let key = self
            .key(batch.value(self.plan.key, row)?)
            .map_err(|error| error.within(format_args!("column `{}`", self.shape.key)))?;
        let key = match self.plan.affinity.map(|field| batch.value(field, row)).transpose()? {
            None | Some(Value::Scalar(Scalar::Null)) => key,
            Some(Value::Scalar(Scalar::Str(text))) => export::with_affinity(key, text)?,
            Some(_) => return Err(Error::invalid(format!("expected a string in `{}`", export::AFFINITY))),
        };

        let mut builder = self.shape.builder();
        for (field, column) in &self.plan.cells {
            self.set(&mut builder, *column, *field, batch.value(*field, row)?)?;
        }
        for (fields, column) in &self.plan.vectors {
            let elements = fields.iter().map(|field| batch.value(*field, row).map(element));
            let elements = elements.collect::<Result<Vec<_>>>()?;
            set_elements(&mut builder, *column, elements.iter().map(String::as_str))?;
        }

        Ok(Line {
            number: row + 1,
            key,
            row: builder.finish()?,
            assigned: None,
            is_export: self.plan.is_export,
        })
    }

    fn key(&mut self, value: Value<'_>) -> Result<Key> {
        let kind = self.shape.key_kind;
        let key = match value {
            Value::Text(text) | Value::Scalar(Scalar::Str(text)) => Key::parse(text, kind, None)?,
            Value::Scalar(Scalar::I32(number)) => Key::parse(&number.to_string(), kind, None)?,
            Value::Scalar(Scalar::I64(number)) => Key::parse(&number.to_string(), kind, None)?,
            Value::Scalar(Scalar::Bytes(bytes)) if matches!(kind, None | Some(KeyKind::Bytes)) => {
                Key::new(KeyRef::Bytes(bytes), None)?
            }
            Value::Scalar(Scalar::Null) => return Err(Error::invalid("the key is missing: it is null")),
            Value::Scalar(other) => return Err(not_a_key(other)),
            Value::Array(_) => return Err(not_a_key("a list")),
        };
        if !self.plan.is_export {
            self.empty_keys.check(&key)?;
        }
        Ok(key)
    }

    fn set(&self, builder: &mut Builder<'_>, column: usize, field: usize, value: Value<'_>) -> Result<()> {
        match value {
            Value::Scalar(Scalar::Timestamp(time))
                if self.local_times.contains(&field) && time.is_in_range() =>
            {
                // The file's time has no zone, but was decoded as UTC. Read it again as a local time in the
                // zone that the user has given.
                let civil = time.to_string();
                set_text(builder, column, &self.cells.read(civil.trim_end_matches('Z'), Kind::Timestamp)?)
            }
            Value::Scalar(scalar) => builder.set(column, scalar),
            Value::Text(text) => set_text(builder, column, text),
            Value::Array(array) => set_json(builder, column, &array),
        }
    }
}

fn not_a_key(value: impl Display) -> Error {
    Error::invalid(format!("{value} is not a key of this map"))
        .hint("a key is a string, an integer, or binary if the map's keys are bytes")
}

/// Formats a value as a CSV cell would have it, for a vector whose elements are in separate columns of the
/// file.
fn element(value: Value<'_>) -> String {
    match value {
        Value::Scalar(Scalar::Null) => String::new(),
        Value::Scalar(Scalar::F32(number)) => format!("{:?}", f64::from(number)),
        Value::Scalar(Scalar::F64(number)) => format!("{number:?}"),
        Value::Scalar(other) => other.to_string(),
        Value::Text(text) => text.to_owned(),
        Value::Array(array) => array.to_string(),
    }
}
