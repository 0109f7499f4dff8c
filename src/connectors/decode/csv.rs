//! CSV records, split by the parser of `map load`.

use std::collections::HashMap;

use embergrid_base::row::{Kind, Scalar};
use embergrid_row_files::{Dialect, Record, RecordParser, Records, VERSION};
use embergrid_types::Result;

use super::{Field, Fields, Input, Mapping, Step};

/// Finds the inputs of a mapping in the records under one header.
pub(super) struct CsvReader {
    parser: RecordParser,
    cells: usize,
    /// By the index of the input.
    positions: Vec<Option<Position>>,
    /// Whether `map export` wrote the file. Other writers also quote the empty cell of a missing value.
    is_export: bool,
}

/// The cells of one input.
enum Position {
    /// With the steps into the JSON in that cell.
    Cell(usize, Vec<Step>),
    /// Those of the elements of a vector, in order.
    Elements(Vec<usize>),
}

/// The cells of one record.
pub(super) struct Cells<'a> {
    reader: &'a CsvReader,
    record: Record,
}

impl CsvReader {
    /// For records whose cells have these names. Fails if a required field is not among them, nor in the
    /// `path` of their file.
    pub(super) fn new(
        mapping: &Mapping,
        path: Option<&str>,
        header: &[String],
        delimiter: u8,
    ) -> Result<Self> {
        let cells: HashMap<&str, usize> = header.iter().map(String::as_str).zip(0..).collect();
        let elements = |input: &Input| {
            let len = mapping.kinds(input).find_map(|kind| match kind {
                Kind::Vector(len) => Some(len),
                _ => None,
            })?;
            // One more than the column has, so that a longer vector is refused and not cut short.
            let found = (0..=len).map_while(|at| cells.get(format!("{}_{at}", input.name).as_str()).copied());
            Some(Vec::from_iter(found)).filter(|found| !found.is_empty()).map(Position::Elements)
        };
        let positions = mapping.resolve("the header", path, |input| {
            let cell = input
                .splits()
                .find_map(|(name, rest)| Some(Position::Cell(*cells.get(name)?, rest.to_vec())));
            cell.or_else(|| elements(input))
        })?;
        for input in mapping.inputs().iter().filter(|input| positions[input.index].is_none()) {
            mapping.check_case(path.unwrap_or_default(), input, header.iter().map(String::as_str))?;
        }
        let parser = RecordParser::new(delimiter);
        let is_export = cells.contains_key(VERSION);
        Ok(CsvReader { parser, cells: header.len(), positions, is_export })
    }

    /// For the records after this first one of a file, which also shows the delimiter.
    pub(super) fn from_header(mapping: &Mapping, path: &str, header: &[u8]) -> Result<Self> {
        let records = Records::open(Box::new(header), &Dialect::default()).map_err(|error| {
            error
                .within("the header")
                .hint("write it in UTF-8, and quote the names that contain `,`, `;`, `|` or a tab")
        })?;
        Self::new(mapping, Some(path), &records.header, records.delimiter)
    }

    pub(super) fn read(&mut self, record: &[u8]) -> Result<Cells<'_>> {
        let record = self.parser.parse(record, self.cells)?;
        Ok(Cells { reader: self, record })
    }
}

impl Fields for Cells<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        let Some(Position::Cell(at, rest)) = &self.reader.positions[input.index] else { return Ok(None) };
        let cell = self.record.cell(*at);
        let is_null = cell.text.is_empty() && !(cell.is_quoted && self.reader.is_export);
        let field = if is_null { Field::Scalar(Scalar::Null) } else { Field::Text(cell.text.into()) };
        field.follow(rest)
    }

    fn elements(&self, input: &Input) -> Option<Vec<&str>> {
        let Some(Position::Elements(cells)) = &self.reader.positions[input.index] else { return None };
        Some(cells.iter().map(|at| self.record.cell(*at).text).collect())
    }
}
