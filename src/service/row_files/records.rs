//! The records of a CSV file, read and written with their quotes: `"NA"` is a string, while `NA` may be null.

use std::{
    borrow::Cow,
    io::{self, BufRead, BufReader},
    ops::Range,
};

use csv_core::{ReadFieldResult, ReaderBuilder};

use super::{
    Dialect, Fault, Source,
    bounded::Bounded,
    dialect::Decoded,
    header::{DELIMITERS, column_names},
};
use embergrid_base::types::{Error, Result};

/// One cell of a record.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cell<'a> {
    /// The content, without quotes.
    pub text: &'a str,
    /// Whether the file has it in quotes.
    pub is_quoted: bool,
}

/// The cells of one line, or of several if a quoted cell has line breaks.
#[derive(Debug, Default)]
pub struct Record {
    /// The number of its first line, counted from 1.
    pub line: u64,
    text: String,
    /// The byte range of each cell in `text`, and whether it was quoted.
    cells: Vec<(Range<usize>, bool)>,
}

/// Iterates over the records after the header.
pub struct Records<'a> {
    /// The names of the columns, made distinct.
    pub header: Vec<String>,
    /// The byte that separates cells.
    pub delimiter: u8,
    source: BufReader<Bounded<Decoded<Source<'a>>>>,
    parser: csv_core::Reader,
    has_failed: bool,
}

impl<'a> Cell<'a> {
    /// A cell that is quoted only if it has to be.
    pub fn bare(text: &'a str) -> Self {
        Cell { text, is_quoted: false }
    }
}

impl Record {
    /// The cell at index `at`; empty if there is none.
    pub fn cell(&self, at: usize) -> Cell<'_> {
        let Some((range, is_quoted)) = self.cells.get(at) else { return Cell::default() };
        Cell { text: self.text.get(range.clone()).unwrap_or_default(), is_quoted: *is_quoted }
    }

    /// All cells, in order.
    pub fn cells(&self) -> impl Iterator<Item = Cell<'_>> {
        (0..self.cells.len()).map(|at| self.cell(at))
    }

    /// Whether all cells are empty, as in the lines that spreadsheets leave at the end.
    pub fn is_blank(&self) -> bool {
        self.cells.iter().all(|(range, _)| range.is_empty())
    }
}

impl<'a> Records<'a> {
    /// Decodes a file, and reads its header.
    pub fn open(source: Source<'a>, dialect: &Dialect) -> Result<Self> {
        let (source, delimiter) = dialect.open(source)?;
        let parser = ReaderBuilder::new().delimiter(delimiter).build();
        let source = BufReader::new(Bounded::new(source));
        let mut records = Records { header: Vec::new(), delimiter, source, parser, has_failed: false };
        let header = records.read()?.ok_or_else(|| Error::invalid("the file is empty"))?;
        records.header = column_names(header.cells().map(|cell| cell.text));
        Ok(records)
    }

    fn read(&mut self) -> std::result::Result<Option<Record>, Fault> {
        let mut record = Record { cells: Vec::with_capacity(self.header.len()), ..Record::default() };
        let bytes = self.split(&mut record).map_err(|error| {
            self.has_failed = true;
            Fault::File(Error::invalid(error.to_string())).at_line(record.line)
        })?;
        record.text = String::from_utf8(bytes).map_err(|error| {
            let cell =
                record.cells.partition_point(|(range, _)| range.end <= error.utf8_error().valid_up_to());
            Error::invalid(format!("line {}: cell {} is not UTF-8", record.line, cell + 1))
                .hint("give the file's encoding, such as `--encoding windows-1252`")
        })?;
        // Quotes carry no meaning if every cell has them.
        if record.cells.iter().all(|(_, is_quoted)| *is_quoted) {
            record.cells.iter_mut().for_each(|(_, is_quoted)| *is_quoted = false);
        }
        Ok((!record.cells.is_empty()).then_some(record))
    }

    /// Finds the line and the cells of the next record, none at the end of the file, and returns their bytes.
    fn split(&mut self, record: &mut Record) -> io::Result<Vec<u8>> {
        self.source.get_mut().renew();
        let (mut bytes, mut part) = (Vec::new(), [0; 256]);
        record.line = self.parser.line();
        while let Some(end @ [b'\r' | b'\n']) = self.source.fill_buf()?.get(..1) {
            self.parser.read_field(end, &mut part);
            self.source.consume(1);
            record.line = self.parser.line();
        }
        loop {
            let (start, is_quoted) = (bytes.len(), self.source.fill_buf()?.starts_with(b"\""));
            let Some(is_last) = self.cell(is_quoted, &mut part, &mut bytes)? else { return Ok(bytes) };
            record.cells.push((start..bytes.len(), is_quoted));
            // Prevents invalid UTF-8 at the ends of two cells from joining into a valid character.
            bytes.push(b',');
            if is_last {
                return Ok(bytes);
            }
        }
    }

    /// Appends one cell to `bytes`, and returns whether it ends its record; `None` at the end of the file.
    fn cell(&mut self, is_quoted: bool, part: &mut [u8], bytes: &mut Vec<u8>) -> io::Result<Option<bool>> {
        let mut is_open = false;
        loop {
            let input = self.source.fill_buf()?;
            if input.is_empty() && is_open {
                return Err(io::Error::other("a quote is left open until the end of the file"));
            }
            let (result, read, written) = self.parser.read_field(input, part);
            if is_quoted && !follow_quotes(&input[..read], self.delimiter, &mut is_open) {
                return Err(io::Error::other(
                    "a quoted cell continues after its closing quote (is a quote left open, or one within the cell not doubled?)",
                ));
            }
            self.source.consume(read);
            bytes.extend_from_slice(&part[..written]);
            match result {
                ReadFieldResult::InputEmpty | ReadFieldResult::OutputFull => {}
                ReadFieldResult::Field { record_end } => return Ok(Some(record_end)),
                ReadFieldResult::End => return Ok(None),
            }
        }
    }
}

/// Tracks whether a quote `is_open` through the next bytes of a quoted cell. False if text follows the closing quote, which
/// RFC 4180 forbids and the parser would take: the lines between two stray quotes would become one cell.
fn follow_quotes(bytes: &[u8], delimiter: u8, is_open: &mut bool) -> bool {
    bytes.iter().all(|byte| {
        *is_open ^= *byte == b'"';
        *is_open || [b'"', b'\r', b'\n', delimiter].contains(byte)
    })
}

/// After a broken record the next one is read, unless the source has failed.
impl Iterator for Records<'_> {
    type Item = std::result::Result<Record, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_failed {
            return None;
        }
        let expected = self.header.len();
        Some(self.read().transpose()?.and_then(|record| {
            let len = record.cells.len();
            if len == expected {
                return Ok(record);
            }
            let error = Error::invalid(format!(
                "line {}: expected {expected} cells as in the header, got {len}",
                record.line
            ))
            .hint("is a comma not quoted, or a quote left open?");
            // A record that spans lines may contain other rows.
            Err(if record.text.contains(['\r', '\n']) { Fault::File(error) } else { Fault::Line(error) })
        }))
    }
}

/// A record as RFC 4180 writes it, without the end of the line.
pub fn csv_line<'a>(cells: impl Iterator<Item = Cell<'a>>, delimiter: u8) -> String {
    let is_special = |byte: u8| byte == delimiter || DELIMITERS.contains(&byte) || b"\"\r\n".contains(&byte);
    let written = cells.map(|cell| match cell.is_quoted || cell.text.bytes().any(is_special) {
        true => Cow::Owned(format!("\"{}\"", cell.text.replace('"', "\"\""))),
        false => Cow::Borrowed(cell.text),
    });
    written.collect::<Vec<_>>().join(&char::from(delimiter).to_string())
}
