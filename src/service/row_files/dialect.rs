//! How a CSV file is written: what separates its cells, what marks decimals, which words stand for a missing value.

use std::{
    borrow::Cow,
    io::{Chain, Cursor, Read},
};

use encoding_rs::Encoding;
use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};
use jiff::{
    civil::DateTime,
    tz::{AmbiguousOffset, TimeZone},
};

use super::{Cell, header};
use embergrid_base::{
    row::Kind,
    types::{Error, Result, TimeUnit, Timestamp},
};

/// Words that programs write where a value is missing.
pub const WORDS: [&str; 14] =
    ["NA", "N/A", "n/a", "#N/A", "<NA>", "NaT", "NaN", "nan", "NULL", "null", "None", "\\N", "-", "?"];

/// How a CSV file is written.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Dialect {
    /// What separates the cells. The default is one of `,`, `;`, `|` and tab, as the header has it.
    pub delimiter: Option<char>,
    /// What marks decimals. The default is `.`.
    pub decimal: Option<char>,
    /// Words that stand for a missing value, as an empty cell does. A text in quotes is none of them.
    pub nulls: Vec<String>,
    /// Columns of text in which these words mean themselves, as `NA` does for Namibia.
    pub verbatim: Vec<String>,
    /// The time zone of times that do not say theirs, as `Europe/Paris`.
    pub timezone: Option<String>,
    /// The unit of times that are numbers since 1970: `s`, `ms`, `us` or `ns`. The default is `ms`, where that is plausible.
    pub time_unit: Option<TimeUnit>,
    /// The file's encoding, as `windows-1252`. The default is UTF-8, or UTF-16 if the file says so.
    pub encoding: Option<String>,
}

/// A file in UTF-8, its header read ahead.
pub(super) type Decoded<R> = Chain<Cursor<Vec<u8>>, DecodeReaderBytes<R, Vec<u8>>>;

/// What cells mean, in a dialect that was checked.
#[derive(Clone, Debug)]
pub struct Cells {
    decimal: char,
    nulls: Vec<String>,
    verbatim: Vec<String>,
    zone: Option<TimeZone>,
}

impl Dialect {
    /// Decodes a file, and finds out what separates its cells.
    pub(super) fn open<R: Read>(&self, source: R) -> Result<(Decoded<R>, u8)> {
        let encoding = match &self.encoding {
            Some(name) => Some(Encoding::for_label(name.as_bytes()).ok_or_else(|| {
                Error::invalid(format!("there is no encoding `{name}`"))
                    .hint("as in `--encoding windows-1252`")
            })?),
            None => None,
        };
        let mut decoded = DecodeReaderBytesBuilder::new().encoding(encoding).strip_bom(true).build(source);
        let mut head =
            header::head(&mut decoded).map_err(|error| Error::invalid(format!("line 1: {error}")))?;
        let announced = header::take_announced(&mut head);
        let delimiter = match self.delimiter {
            Some(delimiter) => u8::try_from(delimiter)
                .ok()
                .filter(u8::is_ascii)
                .ok_or_else(|| Error::invalid(format!("`{delimiter}` cannot separate cells")))?,
            None => announced.map_or_else(|| header::find_delimiter(&head), Ok)?,
        };
        Ok((Cursor::new(head).chain(decoded), delimiter))
    }

    /// What its cells mean.
    pub fn cells(&self) -> Result<Cells> {
        let zone = |name: &String| {
            TimeZone::get(name).map_err(|_| {
                Error::invalid(format!("there is no time zone `{name}`"))
                    .hint("as in `--timezone Europe/Paris`")
            })
        };
        Ok(Cells {
            decimal: self.decimal.unwrap_or('.'),
            nulls: self.nulls.clone(),
            verbatim: self.verbatim.clone(),
            zone: self.timezone.as_ref().map(zone).transpose()?,
        })
    }
}

impl Cells {
    /// A cell of a column of text; empty for a missing value.
    pub fn text<'c>(&self, cell: Cell<'c>, column: &str) -> &'c str {
        let is_null =
            !cell.is_quoted && self.is_null(cell.text) && !self.verbatim.iter().any(|name| name == column);
        if is_null { "" } else { cell.text }
    }

    /// A cell as a column of this type reads it: of a number the decimal mark is a point, a time has its zone, and what stands for a
    /// missing value is empty.
    pub fn read<'c>(&self, cell: &'c str, kind: Kind) -> Result<Cow<'c, str>> {
        // Seconds with a fraction, as `1709251198,25`.
        let is_epoch = kind == Kind::Timestamp && cell.contains(self.decimal) && !cell.contains(':');
        let is_number = is_epoch || kind.is_numeric() || matches!(kind, Kind::Vector(_));
        if cell.trim().is_empty() || self.is_null(cell) {
            return Ok(Cow::Borrowed(""));
        }
        if is_number && self.decimal != '.' {
            // `1.234` would become a fraction, and may be a thousand.
            return match cell.contains('.') {
                true => Err(Error::invalid(format!(
                    "`{cell}` has a point, and `{}` marks the decimals",
                    self.decimal
                ))
                .hint("write numbers without separators of thousands")),
                false => Ok(Cow::Owned(cell.replace(self.decimal, "."))),
            };
        }
        Ok(match &self.zone {
            Some(zone) if kind == Kind::Timestamp => {
                civil(cell).map(|time| zoned(time, zone)).transpose()?.map_or(Cow::Borrowed(cell), Cow::Owned)
            }
            _ => Cow::Borrowed(cell),
        })
    }

    /// Whether a column of timestamps takes the cell for a time.
    pub fn is_time(&self, cell: &str) -> bool {
        Timestamp::from_rfc3339(cell).is_some() || (self.zone.is_some() && civil(cell).is_some())
    }

    /// Adds to the refusal of a cell which option may have been left out.
    pub fn explain(&self, error: Error, cell: &str) -> Error {
        let cell = cell.trim();
        let is_number = |text: &str| text.parse::<f64>().is_ok();
        if self.decimal == '.' && !is_number(cell) && is_number(&cell.replacen(',', ".", 1)) {
            error.hint("if commas mark the decimals: `--decimal ,`")
        } else if WORDS.contains(&cell) && !self.is_null(cell) {
            error.hint(format!("if `{cell}` stands for a missing value: `--null {cell}`"))
        } else if self.zone.is_none() && civil(cell).is_some() {
            error.hint("the time has no zone: `--timezone Europe/Paris` says which it is")
        } else {
            error
        }
    }

    /// Whether the cell stands for a missing value.
    pub fn is_null(&self, cell: &str) -> bool {
        // pandas writes -999 as `-999.0` in a column of floats.
        let is_zeros = |rest: &str| rest.strip_prefix(self.decimal).is_some_and(|zeros| zeros == "0");
        self.nulls
            .iter()
            .filter_map(|word| cell.trim().strip_prefix(word))
            .any(|rest| rest.is_empty() || is_zeros(rest))
    }
}

/// A date or time without a zone; none if it has one, or is no time.
pub fn civil(cell: &str) -> Option<DateTime> {
    let cell = cell.trim();
    // The parser would also take what has an offset, and numbers such as 20240301.
    let has_offset = cell.get(11..).is_some_and(|time| time.contains(['Z', 'z', '+', '-']));
    if has_offset || cell.get(4..5) != Some("-") { None } else { cell.parse().ok() }
}

/// The time in RFC 3339. Fails in the hour that is skipped or repeated when clocks change.
fn zoned(time: DateTime, zone: &TimeZone) -> Result<String> {
    match zone.to_ambiguous_timestamp(time).offset() {
        AmbiguousOffset::Unambiguous { offset } => Ok(format!("{time}{offset}")),
        _ => Err(Error::invalid(format!(
            "{time} is skipped or repeated when the clocks change in this time zone"
        ))
        .hint("write it with its offset, as `+02:00`")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delimiter(text: &str) -> Result<char> {
        Dialect::default().open(text.as_bytes()).map(|(_, delimiter)| delimiter.into())
    }

    #[test]
    fn the_header_says_what_separates_cells() {
        for (header, expected) in [
            ("id,a\n1,2", ','),
            ("id;a\n1;2,5", ';'),
            ("id\ta", '\t'),
            ("id;a, cm\n1;2", ';'),
            ("sep=:\r\nid:a", ':'),
            ("id", ','),
            ("\"a,b\";c\n", ';'),
        ] {
            assert_eq!(delimiter(header), Ok(expected), "{header:?}");
        }
        assert!(delimiter("a;b,c\n").unwrap_err().message.contains("separated by `;` or by `,`"));
    }

    #[test]
    fn other_encodings_are_decoded() {
        let read = |bytes: &[u8], encoding: Option<&str>| {
            let dialect = Dialect { encoding: encoding.map(str::to_owned), ..Dialect::default() };
            let mut text = String::new();
            dialect
                .open(bytes)?
                .0
                .read_to_string(&mut text)
                .map_err(|error| Error::invalid(error.to_string()))?;
            Ok::<_, Error>(text)
        };
        assert_eq!(read(b"a\xe9\n", Some("windows-1252")).unwrap(), "aé\n");
        assert_eq!(read(b"\xff\xfea\0;\0\n\0", None).unwrap(), "a;\n");
        assert_eq!(read("\u{feff}a\n".as_bytes(), None).unwrap(), "a\n");
        assert!(read(b"a\xe9\n", None).is_err());
        assert!(read(b"a", Some("klingon")).unwrap_err().message.contains("no encoding"));
    }

    #[test]
    fn cells_are_read_as_they_are_meant() {
        let dialect = Dialect {
            decimal: Some(','),
            nulls: vec!["NA".to_owned()],
            timezone: Some("Europe/Paris".to_owned()),
            ..Dialect::default()
        };
        let cells = dialect.cells().unwrap();
        for (cell, kind, expected) in [
            ("2,04", Kind::F64, "2.04"),
            ("2,04", Kind::Str, "2,04"),
            (" NA", Kind::Str, ""),
            ("NAN", Kind::Str, "NAN"),
            ("2024-07-01 12:00:00", Kind::Timestamp, "2024-07-01T12:00:00+02"),
            ("2024-01-01T12:00:00", Kind::Timestamp, "2024-01-01T12:00:00+01"),
            ("9999-12-31", Kind::Timestamp, "9999-12-31T00:00:00+01"),
            ("1709251198,25", Kind::Timestamp, "1709251198.25"),
            ("2024-07-01T12:00:00Z", Kind::Timestamp, "2024-07-01T12:00:00Z"),
            ("2024-07-01T12:00:00-05:00", Kind::Timestamp, "2024-07-01T12:00:00-05:00"),
        ] {
            assert_eq!(cells.read(cell, kind).unwrap(), expected);
        }
        assert!(cells.read("2024-10-27 02:30:00", Kind::Timestamp).is_err());
        assert!(cells.read("1.234", Kind::F64).is_err());
    }
}
