//! Reads files of features, such as a model's training data, in CSV, JSONL or Parquet.
//!
//! Unlike the files that are loaded into a map, these have no keys. The caller gives a schema of the features
//! that it wants, and all other columns of the file are ignored.

use std::{collections::BTreeMap, io::Cursor, ops::Range, sync::Arc};

use bytes::Bytes;
use embergrid_base::row::{
    Builder, Column, Kind, MAX_ROW_BYTES, RowRef, Scalar, Schema, parse_json, set_json, text::set_text,
};
use embergrid_types::{Error, Result, SchemaId, Timestamp, nearest};
use serde_json::value::RawValue;

use super::{
    Dialect, Format, Records,
    jsonl::without_bom,
    parquet::{Footer, RandomAccess, Value},
};

/// Receives each packed row.
type Take<'a> = &'a mut dyn FnMut(Vec<u8>) -> Result<()>;
/// Sets a column of a row from a cell of the file.
type Set = fn(&mut Builder<'_>, usize, Value<'_>) -> Result<()>;

/// A file of features, held in memory.
#[derive(Clone, Debug)]
pub struct FeatureFile {
    format: Format,
    content: Bytes,
}

impl FeatureFile {
    /// Wraps the content of a file, without parsing it yet.
    pub fn new(format: Format, content: Bytes) -> Self {
        FeatureFile { format, content }
    }

    /// Packs each row by `schema`, and passes it to `take`. Other columns of the file are ignored.
    pub fn read_rows(&self, schema: &Schema, take: Take<'_>) -> Result<()> {
        self.read_with(schema, set, take)
    }

    /// The length of the lists in each of these columns, which must be distinct; none for a column without a
    /// list.
    pub fn vector_lens(&self, columns: &[&str]) -> Result<Vec<Option<u32>>> {
        // Read the file with a schema that has an integer for each column, which `set_len` fills.
        let of_lens = columns.iter().map(|name| Column::new(*name, Kind::I64).nullable());
        let schema = Schema::new(SchemaId(0), of_lens.collect())?;

        let mut lens = vec![None; columns.len()];
        self.read_with(&schema, set_len, &mut |row| {
            let row = RowRef::trusted(&schema, &row)?;
            for (at, len) in lens.iter_mut().enumerate() {
                *len = len.or(row.i64(at).and_then(|len| u32::try_from(len).ok()));
            }
            Ok(())
        })?;
        Ok(lens)
    }
}

impl RandomAccess for FeatureFile {
    fn size(&self) -> u64 {
        self.content.len() as u64
    }

    fn read(&self, range: Range<u64>) -> Result<Bytes> {
        let part = self.content.get(range.start as usize..range.end as usize);
        part.map(|part| self.content.slice_ref(part)).ok_or_else(|| Error::invalid("the file is truncated"))
    }
}

impl FeatureFile {
    fn read_with(&self, schema: &Schema, set: Set, take: Take<'_>) -> Result<()> {
        match self.format {
            Format::Csv => self.read_csv(schema, set, take),
            Format::Jsonl => self.read_jsonl(schema, set, take),
            Format::Parquet => self.read_parquet(schema, set, take),
        }
    }

    fn read_csv(&self, schema: &Schema, set: Set, take: Take<'_>) -> Result<()> {
        let records = Records::open(Box::new(Cursor::new(&self.content)), &Dialect::default())?;
        let cells = locate(schema, records.header.iter().map(String::as_str))?;
        for record in records {
            let record = record?;
            let row = pack(schema, |builder, at| set(builder, at, Value::Text(record.cell(cells[at]).text)));
            take(row.map_err(|error| error.within(format_args!("line {}", record.line)))?)?;
        }
        Ok(())
    }

    fn read_jsonl(&self, schema: &Schema, set: Set, take: Take<'_>) -> Result<()> {
        let lines = without_bom(&self.content).split(|byte| *byte == b'\n').zip(1_u64..);
        for (line, number) in lines.filter(|(line, _)| !line.trim_ascii().is_empty()) {
            take(pack_json(schema, line, set).map_err(|error| error.within(format_args!("line {number}")))?)?;
        }
        Ok(())
    }

    fn read_parquet(&self, schema: &Schema, set: Set, take: Take<'_>) -> Result<()> {
        let footer = Footer::read(Arc::new(self.clone()))?;
        let fields = locate(schema, footer.names())?;
        let mut reader = footer.select(fields.iter().copied())?;
        while let Some(batch) = reader.next_batch()? {
            for index in batch.rows() {
                let row = pack(schema, |builder, at| set(builder, at, batch.value(fields[at], index)?));
                take(row.map_err(|error| error.within(format_args!("row {}", index + 1)))?)?;
            }
        }
        Ok(())
    }
}

/// The position of each column of the schema among the names of a file.
fn locate<'a>(schema: &Schema, names: impl Iterator<Item = &'a str>) -> Result<Vec<usize>> {
    let positions: BTreeMap<&str, usize> = names.zip(0..).collect();
    let find = |Column { name, .. }: &Column| {
        positions.get(name.as_str()).copied().ok_or_else(|| {
            let others = positions.keys().copied().filter(|other| schema.column(other).is_none());
            Error::invalid(format!("there is no column for the feature `{name}`")).hint(
                match nearest(name, others) {
                    Some(near) => format!("is it `{near}`? Name the columns as the model names its features"),
                    None => "give every feature that `embergrid model show` lists; if a binding computes \
                             them, use `embergrid binding drift --set-reference`"
                        .to_owned(),
                },
            )
        })
    };
    schema.columns().iter().map(find).collect()
}

fn pack(schema: &Schema, set: impl Fn(&mut Builder<'_>, usize) -> Result<()>) -> Result<Vec<u8>> {
    let mut builder = Builder::new(schema);
    (0..schema.columns().len()).try_for_each(|at| set(&mut builder, at))?;
    builder.finish()
}

fn pack_json(schema: &Schema, line: &[u8], set: Set) -> Result<Vec<u8>> {
    if line.len() > MAX_ROW_BYTES {
        return Err(Error::invalid("it is longer than 1 MiB").hint("write one JSON object per line"));
    }

    let members: BTreeMap<String, Box<RawValue>> =
        parse_json(line).map_err(|error| Error::invalid(format!("not a JSON object: {error}")))?;
    let positions = locate(schema, members.keys().map(String::as_str))?;
    let values: Vec<&str> = members.values().map(|value| value.get()).collect();

    pack(schema, |builder, at| match values[positions[at]] {
        "null" => set(builder, at, Value::Scalar(Scalar::Null)),
        flag @ ("true" | "false") => set(builder, at, Value::Scalar(Scalar::Bool(flag == "true"))),
        json => match serde_json::from_str::<String>(json) {
            Ok(text) => set(builder, at, Value::Scalar(Scalar::Str(&text))),
            Err(_) => set(builder, at, Value::Text(json)),
        },
    })
}

/// Sets a column to the length of a list, and to null for any other value.
fn set_len(builder: &mut Builder<'_>, at: usize, value: Value<'_>) -> Result<()> {
    let len = match value {
        Value::Scalar(Scalar::Vector(vector)) => Some(vector.len()),
        Value::Text(text) | Value::Scalar(Scalar::Str(text)) => {
            text.trim_start().starts_with('[').then(|| text.split(',').count())
        }
        Value::Array(array) => array.as_array().map(Vec::len),
        Value::Scalar(_) => None,
    };
    builder.set(at, len.map_or(Scalar::Null, |len| Scalar::I64(len as i64)))
}

/// Sets a column that has the type of the model's input. Values are cast as they are when the model scores a
/// stored row: for example, a boolean becomes 0 or 1.
fn set(builder: &mut Builder<'_>, at: usize, value: Value<'_>) -> Result<()> {
    let is_text = builder.schema().columns()[at].kind == Kind::Str;
    let scalar = match value {
        Value::Text(text) | Value::Scalar(Scalar::Str(text)) if !is_text => match text.trim() {
            "true" | "True" | "TRUE" => Scalar::Bool(true),
            "false" | "False" | "FALSE" => Scalar::Bool(false),
            text => match text.contains(':').then(|| Timestamp::from_rfc3339(text)).flatten() {
                Some(time) => Scalar::Timestamp(time),
                None => return set_text(builder, at, text),
            },
        },
        Value::Text(text) => return set_text(builder, at, text),
        Value::Array(array) => return set_json(builder, at, &array),
        Value::Scalar(scalar) => scalar,
    };

    match scalar {
        Scalar::Bool(flag) if is_text => builder.set(at, Scalar::Str(if flag { "True" } else { "False" })),
        Scalar::I32(_) | Scalar::I64(_) if is_text => builder.set(at, Scalar::Str(&scalar.to_string())),
        Scalar::Bool(flag) => builder.set(at, Scalar::I64(flag.into())),
        Scalar::Timestamp(time) => builder.set(at, Scalar::I64(time.0)),
        _ if scalar.as_f64().is_some_and(f64::is_nan) => builder.set(at, Scalar::Null),
        _ => builder.set(at, scalar),
    }
}
