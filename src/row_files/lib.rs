//! Rows in files: CSV, JSONL and Parquet, read incrementally and packed by a map's schema.
//!
//! - [`read`] and [`read_path`] yield the rows of a file for a map, and [`read_patches`] its updates.
//! - [`Exporter`] writes the rows of a map as a file that those functions can read back.
//! - [`FeatureFile`] reads rows without keys, such as a model's training data.
//! - [`FrameFile`] reads rows without a schema, and [`Encoder`] writes them.
//! - [`EventSorter`] puts the rows of a file into the order of their events.
//! - [`Records`] and [`parquet`] read the formats themselves, without a schema.

mod bounded;
mod csv;
mod dialect;
mod encoder;
mod export;
mod features;
mod frame;
mod header;
mod jsonl;
pub mod logical;
pub mod parquet;
mod patches;
mod records;
mod sort;

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
    sync::Arc,
};

pub use dialect::{Cells, Dialect, WORDS};
use embergrid_base::{
    load::Fault,
    row::{Builder, Schema, Writer},
};
use embergrid_types::{Error, Key, KeyKind, Result};
pub use encoder::Encoder;
pub use export::{ExportedMap, Exporter, VERSION};
pub use features::FeatureFile;
pub use frame::FrameFile;
pub use patches::{read_patches, read_patches_path};
pub use records::{Cell, Record, RecordParser, Records, csv_line};
pub use sort::{EventSorter, OrderCheck};

/// The bytes of a file. It is a trait object so that the parsers are compiled once, in this crate.
pub type ByteReader<'a> = Box<dyn Read + Send + 'a>;

/// The format of a row file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Comma-separated, with a header.
    Csv,
    /// One JSON object per line.
    Jsonl,
    /// Apache Parquet, which cannot be read from a stream.
    Parquet,
}

impl Format {
    /// Infers the format from the extension. Fails for an unknown one.
    pub fn of(path: &Path) -> Result<Self> {
        match path.extension().and_then(|extension| extension.to_str()).map(str::to_lowercase).as_deref() {
            Some("csv" | "tsv") => Ok(Format::Csv),
            Some("jsonl" | "ndjson") => Ok(Format::Jsonl),
            Some("parquet") => Ok(Format::Parquet),
            _ => Err(Error::invalid(format!(
                "{}: cannot infer the format from the file's extension",
                path.display()
            ))
            .hint("add `--format csv`, `--format jsonl` or `--format parquet`")),
        }
    }
}

/// Maps the columns of a file to those of a map.
#[derive(Clone, Debug)]
pub struct Shape {
    /// The map's current schema.
    pub schema: Arc<Schema>,
    /// The name of the file's key column.
    pub key: String,
    /// The type of the map's keys; `None` reads them as strings.
    pub key_kind: Option<KeyKind>,
    /// Columns of the file to skip.
    pub ignored: Vec<String>,
    /// The columns that every row must name, because models read them.
    pub model_inputs: Vec<usize>,
    /// The author of the rows. A client may not set the columns that the grid generates, such as rolling
    /// features and scores; with [`Writer::Grid`], they are read from the file too.
    pub writer: Writer,
    /// The generated columns that a client's file may set nevertheless, as when old rows are loaded as
    /// history.
    pub writable: Vec<usize>,
    /// The CSV dialect. Its time unit also applies to JSONL.
    pub dialect: Dialect,
}

impl Shape {
    /// A builder for one row of the file.
    fn builder(&self) -> Builder<'_> {
        Builder::of(&self.schema, self.writer)
            .with_writable(&self.writable)
            .with_time_unit(self.dialect.time_unit)
    }

    /// Whether the file cannot set a column, because only the grid does.
    fn is_read_only(&self, column: usize) -> bool {
        self.writer == Writer::Client
            && self.schema.columns()[column].is_generated()
            && !self.writable.contains(&column)
    }

    /// Whether a column of the file is skipped: it is ignored, unnamed (pandas' index), row metadata, or
    /// a generated column of an export.
    fn skips(&self, name: &str, is_export: bool) -> bool {
        // The command line splits its list at commas, so the name `a,b` arrives as the two entries `a` and
        // `b`.
        let parts = name.split(',');
        name.is_empty()
            || self.ignored.iter().any(|ignored| ignored == name)
            || self.ignored.windows(parts.clone().count()).any(|ignored| parts.clone().eq(ignored))
            || export::is_metadata(name)
            || (is_export && self.schema.column(name).is_some_and(|column| self.is_read_only(column)))
    }
}

/// One row of a file.
#[derive(Clone, Debug, PartialEq)]
pub struct Line {
    /// Counted from 1, the header included.
    pub number: u64,
    /// The key, with its affinity if the file has one.
    pub key: Key,
    /// Packed by the schema.
    pub row: Vec<u8>,
    /// The [columns that an update sets](embergrid_base::row::Patch::assigned); none for a whole row.
    pub assigned: Option<Vec<u8>>,
    /// Whether it comes from `map export`, whose generated columns a client skips.
    pub is_export: bool,
}

/// The result of parsing one line. The error names the line and the column.
pub type Parsed = std::result::Result<Line, Fault>;

/// The lines of a file, in order.
pub type Lines = Box<dyn Iterator<Item = Parsed> + Send>;

/// Reads the rows of `source`. Fails if the header does not fit the map, and for Parquet.
pub fn read(source: ByteReader<'static>, format: Format, shape: &Shape) -> Result<Lines> {
    Ok(match format {
        Format::Csv => Box::new(csv::Lines::new(source, shape)?),
        Format::Jsonl => Box::new(jsonl::Lines::new(source, shape)),
        Format::Parquet => return Err(needs_seek()),
    })
}

/// Opens a file and reads its rows, as [`read`] does.
pub fn read_path(path: &Path, format: Format, shape: &Shape) -> Result<Lines> {
    let file = File::open(path).map_err(|error| unreadable(path, &error))?;
    let within = |error: Error| error.within(path.display());
    match format {
        Format::Parquet => Ok(Box::new(parquet::Lines::new(file, shape).map_err(within)?)),
        Format::Csv | Format::Jsonl => read(Box::new(file), format, shape).map_err(within),
    }
}

fn needs_seek() -> Error {
    Error::invalid("Parquet cannot be read from stdin or a pipe, because its metadata is at the end")
        .hint("save it to a file, and give that file's path")
}

/// The error for a file that cannot be read.
pub fn unreadable(path: &Path, error: &io::Error) -> Error {
    let shown = path.display();
    match error.kind() {
        io::ErrorKind::NotFound => Error::not_found(format!("{shown}: no such file"))
            .hint("relative paths start from the current directory"),
        _ => Error::invalid(format!("{shown}: cannot be read: {error}")),
    }
}

/// The error for a file that cannot be written.
pub fn unwritable(path: &Path, error: &io::Error) -> Error {
    Error::invalid(format!("{}: cannot be written: {error}", path.display()))
}

#[cfg(test)]
mod tests;
