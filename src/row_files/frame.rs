//! Reads a file that no schema describes, such as the entities and times of a retrieval with their labels.
//!
//! Each value keeps the type that the file gives it, so the cells of a CSV file are texts. Arrays and objects
//! become JSON text. Only one column is converted: that of the times.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{BufRead, BufReader},
    ops::Range,
};

use embergrid_base::row::{Kind, Scalar, is_integer, parse_json, to_timestamp, tuple};
use embergrid_types::{Error, Result, TimeUnit, Timestamp};
use serde_json::value::RawValue;

use super::{
    ByteReader, Cells, Dialect, Format, Records,
    bounded::Bounded,
    jsonl::without_bom,
    needs_seek,
    parquet::{Batch, Footer, Reader, Value},
};

/// The members of a line of JSONL.
type Members = BTreeMap<String, Box<RawValue>>;

/// The rows of a file, one after the other.
pub struct FrameFile {
    names: Vec<String>,
    source: Source,
    times: TimeColumn,
    /// The number of rows that have been begun.
    rows: u64,
}

enum Source {
    Csv(Box<Records<'static>>),
    Jsonl {
        lines: BufReader<Bounded<ByteReader<'static>>>,
        /// The first line, which was read ahead for the names of the columns.
        first: Option<Members>,
    },
    Parquet {
        reader: Reader,
        /// The current batch, and its remaining rows.
        batch: Option<(Batch, Range<u64>)>,
    },
}

/// Converts the values of the column of times.
struct TimeColumn {
    name: String,
    index: usize,
    cells: Cells,
    unit: Option<TimeUnit>,
    /// Whether its timestamps have no zone in the file, and the dialect gives them one.
    is_local: bool,
}

impl FrameFile {
    /// Opens a CSV or JSONL file. Fails if it lacks the column `time_column`.
    pub fn read(
        source: ByteReader<'static>,
        format: Format,
        dialect: &Dialect,
        time_column: &str,
    ) -> Result<Self> {
        let (names, source) = match format {
            Format::Csv => {
                let records = Records::open(source, dialect)?;
                (records.header.clone(), Source::Csv(Box::new(records)))
            }
            Format::Jsonl => {
                let mut lines = BufReader::new(Bounded::new(source));
                let first = next_object(&mut lines)?.ok_or_else(|| Error::invalid("the file is empty"))?;
                (first.keys().cloned().collect(), Source::Jsonl { lines, first: Some(first) })
            }
            Format::Parquet => return Err(needs_seek()),
        };
        FrameFile::new(names, source, dialect, time_column)
    }

    /// Opens a file of any format, as [`read`](Self::read) does.
    pub fn open(file: File, format: Format, dialect: &Dialect, time_column: &str) -> Result<Self> {
        if format != Format::Parquet {
            return FrameFile::read(Box::new(file), format, dialect, time_column);
        }

        let footer = Footer::open(file)?;
        let names: Vec<_> = footer.names().map(str::to_owned).collect();
        let source = Source::Parquet { reader: footer.select(0..names.len())?, batch: None };
        let mut frame = FrameFile::new(names, source, dialect, time_column)?;
        frame.times.is_local = dialect.timezone.is_some() && footer.is_local_time(frame.times.index);
        Ok(frame)
    }

    fn new(names: Vec<String>, source: Source, dialect: &Dialect, time_column: &str) -> Result<Self> {
        let times = TimeColumn {
            name: time_column.to_owned(),
            index: position(&names, time_column, "--time-column")?,
            cells: dialect.cells()?,
            unit: dialect.time_unit,
            is_local: false,
        };
        Ok(FrameFile { names, source, times, rows: 0 })
    }

    /// The names of the columns. Those of a JSONL file are the members of its first line, sorted.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// The index of a column. The error says to name another one with `option`.
    pub fn column(&self, name: &str, option: &str) -> Result<usize> {
        position(&self.names, name, option)
    }

    /// The index of the column of times, whose values are timestamps or null.
    pub fn time_column(&self) -> usize {
        self.times.index
    }

    /// Appends the values of the next row to `out`, as a [tuple]. Returns `false` at the end of the file.
    pub fn next_row(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        self.rows += 1;
        self.read_row(out).map_err(|error| error.within(format_args!("row {}", self.rows)))
    }

    fn read_row(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        let FrameFile { names, source, times, .. } = self;
        let mut push = |column: usize, value: Scalar<'_>| -> Result<()> {
            tuple::push(out, if column == times.index { times.convert(value)? } else { value });
            Ok(())
        };

        match source {
            Source::Csv(records) => {
                let Some(record) = records.next().transpose()? else { return Ok(false) };
                for (column, name) in names.iter().enumerate() {
                    let text = times.cells.text(record.cell(column), name);
                    push(column, if text.is_empty() { Scalar::Null } else { Scalar::Str(text) })?;
                }
            }
            Source::Jsonl { lines, first } => {
                let next = if first.is_some() { first.take() } else { next_object(lines)? };
                let Some(mut members) = next else { return Ok(false) };
                for (column, name) in names.iter().enumerate() {
                    let member = members.remove(name);
                    let json = member.as_ref().map_or("null", |json| json.get());
                    match serde_json::from_str::<String>(json) {
                        Ok(text) => push(column, Scalar::Str(&text))?,
                        Err(_) => push(column, unquoted(json))?,
                    }
                }
                if let Some(name) = members.keys().next() {
                    return Err(Error::invalid(format!("the first line lacks its member `{name}`"))
                        .hint("give the first line all members, with null if need be"));
                }
            }
            Source::Parquet { reader, batch } => {
                if batch.as_ref().is_none_or(|(_, rows)| rows.is_empty()) {
                    *batch = reader.next_batch()?.map(|next| {
                        let rows = next.rows();
                        (next, rows)
                    });
                }
                let Some((batch, rows)) = batch else { return Ok(false) };
                let Some(row) = rows.next() else { return Ok(false) };
                for column in 0..names.len() {
                    match batch.value(column, row)? {
                        Value::Scalar(scalar) => push(column, scalar)?,
                        Value::Text(text) => push(column, Scalar::Str(text))?,
                        Value::Array(array) => push(column, Scalar::Str(&array.to_string()))?,
                    }
                }
            }
        }
        Ok(true)
    }
}

impl TimeColumn {
    fn convert(&self, value: Scalar<'_>) -> Result<Scalar<'static>> {
        let time = match value {
            Scalar::Str(text) => self.parse(text).map_err(|error| self.cells.explain(error, text))?,
            // The time was decoded as UTC. Read it again as a local time in the dialect's zone.
            Scalar::Timestamp(time) if self.is_local && time.is_in_range() => {
                self.parse(time.to_string().trim_end_matches('Z'))?
            }
            other => to_timestamp(&self.name, other, self.unit)?,
        };
        Ok(time.map_or(Scalar::Null, Scalar::Timestamp))
    }

    fn parse(&self, text: &str) -> Result<Option<Timestamp>> {
        let text = self.cells.read(text, Kind::Timestamp)?;
        let value = match text.trim() {
            "" => Scalar::Null,
            text => unquoted(text),
        };
        to_timestamp(&self.name, value, self.unit)
    }
}

/// The value of a JSON text other than a string. Whatever no column type holds exactly stays text.
fn unquoted(json: &str) -> Scalar<'_> {
    match json {
        "null" => Scalar::Null,
        "true" => Scalar::Bool(true),
        "false" => Scalar::Bool(false),
        _ if is_integer(json) => json.parse().map_or(Scalar::Str(json), Scalar::I64),
        _ => json.parse().map_or(Scalar::Str(json), Scalar::F64),
    }
}

/// Reads the next line of JSONL that is not blank.
fn next_object(lines: &mut BufReader<Bounded<ByteReader<'static>>>) -> Result<Option<Members>> {
    let mut line = Vec::new();
    while line.trim_ascii().is_empty() {
        line.clear();
        lines.get_mut().renew();
        if lines.read_until(b'\n', &mut line).map_err(|error| Error::invalid(error.to_string()))? == 0 {
            return Ok(None);
        }
    }

    let members = parse_json(without_bom(&line));
    members.map(Some).map_err(|error| Error::invalid(format!("not a JSON object: {error}")))
}

fn position(names: &[String], name: &str, option: &str) -> Result<usize> {
    names.iter().position(|known| known == name).ok_or_else(|| {
        // The nearest name would often mislead: for `time`, it may be `customer`.
        Error::invalid(format!("the file has no column `{name}`"))
            .hint(format!("name the right one with `{option} COLUMN`"))
    })
}
