//! Rows in files: CSV and JSONL, read line by line and packed by a map's schema.

mod bounded;
mod csv;
mod dialect;
mod export;
mod header;
mod jsonl;
mod patches;
mod records;
mod sort;

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
    sync::Arc,
};

pub use dialect::{Cells, Dialect, WORDS, civil};
use embergrid_base::{
    row::{Builder, Column, Schema, Writer},
    types::{Error, Key, KeyKind, Result},
};
pub use export::{ExportLayout, VERSION};
pub use patches::{ParsedPatch, PatchLine, Patches, read_patches};
pub use records::{Cell, Record, Records, csv_line};
pub use sort::OrderCheck;

/// The bytes of a file. It is a trait object so that the parsers are compiled once, in this crate.
pub type Source<'a> = Box<dyn Read + Send + 'a>;

/// How rows stand in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Comma-separated, with a header.
    Csv,
    /// One JSON object a line.
    Jsonl,
}

impl Format {
    /// What the file's name says.
    pub fn of(path: &Path) -> Result<Self> {
        match path.extension().and_then(|extension| extension.to_str()).map(str::to_lowercase).as_deref() {
            Some("csv" | "tsv") => Ok(Format::Csv),
            Some("jsonl" | "ndjson") => Ok(Format::Jsonl),
            _ => Err(Error::invalid(format!("{}: its name does not say its format", path.display()))
                .hint("add `--format csv` or `--format jsonl`")),
        }
    }
}

/// What the columns of a file mean.
#[derive(Clone, Debug)]
pub struct Shape {
    /// The map's present schema.
    pub schema: Arc<Schema>,
    /// The column of the file that is the key.
    pub key: String,
    /// What keys of the map are; text unless told.
    pub key_kind: Option<KeyKind>,
    /// Columns of the file that the map does not have.
    pub ignored: Vec<String>,
    /// The columns that every row must name, because models read them.
    pub model_inputs: Vec<usize>,
    /// [`Writer::Grid`] reads rolling features and scores from the file, too.
    pub writer: Writer,
    /// Of a CSV file; the unit of times holds for JSONL, too.
    pub dialect: Dialect,
}

impl Shape {
    /// A builder for one row of the file.
    fn builder(&self) -> Builder<'_> {
        Builder::of(&self.schema, self.writer).with_time_unit(self.dialect.time_unit)
    }

    /// Whether a column of the file is passed over: it is ignored, has no name (pandas' index), describes the row, or is
    /// what the grid has computed for an exported row.
    fn skips(&self, name: &str, is_export: bool) -> bool {
        // The command line has split a name at its commas.
        let parts = name.split(',');
        name.is_empty()
            || self.ignored.iter().any(|ignored| ignored == name)
            || self.ignored.windows(parts.clone().count()).any(|ignored| parts.clone().eq(ignored))
            || export::is_metadata(name)
            || (is_export
                && self.writer == Writer::Client
                && self.schema.named(name).is_some_and(Column::is_computed))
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
}

/// Why a line gave no row. The error names the line and the column.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// This line alone is broken, and may be skipped.
    Line(Error),
    /// The fault concerns more than one row. Skipping it would lose rows that nobody has counted, or score them wrongly.
    File(Error),
}

impl Fault {
    fn at_line(self, number: u64) -> Self {
        let within = |error: Error| error.within(format_args!("line {number}"));
        match self {
            Fault::Line(error) => Fault::Line(within(error)),
            Fault::File(error) => Fault::File(within(error)),
        }
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Fault::Line(error)
    }
}

impl From<Fault> for Error {
    fn from((Fault::Line(error) | Fault::File(error)): Fault) -> Self {
        error
    }
}

/// What one line came to.
pub type Parsed = std::result::Result<Line, Fault>;

/// The lines of `source`. Fails if the header does not fit the map.
pub fn read(
    source: Source<'static>,
    format: Format,
    shape: &Shape,
) -> Result<Box<dyn Iterator<Item = Parsed> + Send>> {
    Ok(match format {
        Format::Csv => Box::new(csv::Lines::new(source, shape)?),
        Format::Jsonl => Box::new(jsonl::Lines::new(source, shape)),
    })
}

/// The lines of a file.
pub fn read_path(
    path: &Path,
    format: Format,
    shape: &Shape,
) -> Result<Box<dyn Iterator<Item = Parsed> + Send>> {
    let file = File::open(path).map_err(|error| unreadable(path, &error))?;
    read(Box::new(file), format, shape).map_err(|error| error.within(path.display()))
}

/// Why a file that the user named cannot be read.
pub fn unreadable(path: &Path, error: &io::Error) -> Error {
    let shown = path.display();
    match error.kind() {
        io::ErrorKind::NotFound => {
            Error::not_found(format!("{shown}: no such file")).hint("paths start from the current folder")
        }
        _ => Error::invalid(format!("{shown}: cannot be read: {error}")),
    }
}

/// Why a file cannot be written.
pub fn unwritable(path: &Path, error: &io::Error) -> Error {
    Error::invalid(format!("{}: cannot be written: {error}", path.display()))
}

#[cfg(test)]
mod tests;
