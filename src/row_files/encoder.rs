//! Encodes rows of values as a CSV, JSONL or Parquet file.

use std::iter;

use embergrid_base::row::{Kind, Scalar};
use embergrid_types::{Error, KeyRef, Result};
use serde::Serialize;

use super::{Cell, Format, csv_line, parquet};

/// Encodes one file. The caller writes the returned bytes in order.
pub struct Encoder {
    names: Vec<String>,
    /// `None` for the text formats.
    parquet: Option<Box<parquet::Writer>>,
    format: Format,
}

impl Encoder {
    /// Begins a file with columns of these names and types. Only Parquet needs the types.
    pub fn new(columns: &[(&str, Kind)], format: Format) -> Result<Self> {
        let parquet = match format {
            Format::Csv | Format::Jsonl => None,
            Format::Parquet => Some(Box::new(parquet::Writer::new(columns)?)),
        };
        let names = columns.iter().map(|(name, _)| (*name).to_owned()).collect();
        Ok(Encoder { names, parquet, format })
    }

    /// The bytes before the first row: the header line of CSV.
    pub fn header(&self) -> Vec<u8> {
        match self.format {
            Format::Csv => line(csv_line(self.names.iter().map(|name| Cell::bare(name)), b',')),
            Format::Jsonl | Format::Parquet => Vec::new(),
        }
    }

    /// Adds a row. Returns its line, in which floats are the shortest decimals that read back as the same
    /// bits; for Parquet, the row group that it completes, if any.
    pub fn push(&mut self, values: &[Scalar<'_>]) -> Result<Vec<u8>> {
        match &mut self.parquet {
            Some(writer) => writer.push_values(values.iter().copied()).map(|()| writer.take_encoded()),
            None => self.text_line(values.iter().map(json)),
        }
    }

    /// Like [`push`](Self::push), for a row whose first column is a key.
    pub(super) fn push_keyed(&mut self, key: KeyRef<'_>, values: &[Scalar<'_>]) -> Result<Vec<u8>> {
        match &mut self.parquet {
            Some(writer) => writer.push(key, values).map(|()| writer.take_encoded()),
            None => self.text_line(iter::once(json(&key)).chain(values.iter().map(json))),
        }
    }

    /// The line of a text format, given each value as JSON.
    fn text_line(&self, texts: impl Iterator<Item = Result<String>>) -> Result<Vec<u8>> {
        if self.format == Format::Jsonl {
            let members =
                self.names.iter().zip(texts).map(|(name, text)| Ok(format!("{}:{}", json(name)?, text?)));
            return Ok(line(format!("{{{}}}", members.collect::<Result<Vec<_>>>()?.join(","))));
        }

        let texts = texts.map(|text| text.map(cell_text)).collect::<Result<Vec<_>>>()?;
        let cells = texts.iter().map(|text| {
            text.as_ref().map_or(Cell::default(), |text| Cell { text, is_quoted: text.is_empty() })
        });
        Ok(line(csv_line(cells, b',')))
    }

    /// The bytes that end the file.
    pub fn finish(self) -> Result<Vec<u8>> {
        match self.parquet {
            Some(writer) => writer.finish(&[]),
            None => Ok(Vec::new()),
        }
    }
}

fn line(text: String) -> Vec<u8> {
    (text + "\n").into_bytes()
}

fn json(value: &impl Serialize) -> Result<String> {
    serde_json::to_string(value).map_err(|error| Error::internal(format!("failed to write JSON: {error}")))
}

/// Converts a JSON text to a CSV cell: a string loses its quotes and escapes, and null is `None`.
fn cell_text(json: String) -> Option<String> {
    if json.starts_with('"') { serde_json::from_str(&json).ok() } else { (json != "null").then_some(json) }
}
