//! CSV dialects: delimiter, decimal separator, null markers, time zone and encoding.
//!
//! A [`Dialect`] holds the options that the user has given for a file. It decodes the file to UTF-8, and
//! yields [`Cells`], which rewrites each cell into the one notation that the parser of values accepts.

use std::{
    borrow::Cow,
    io::{Chain, Cursor, Read},
};

use embergrid_base::row::Kind;
use embergrid_types::{Error, Result, TimeUnit, Timestamp, local_time};
use encoding_rs::Encoding;
use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};
use jiff::{
    civil::DateTime,
    tz::{AmbiguousOffset, TimeZone},
};

use super::{Cell, header};

/// Common null markers.
pub const WORDS: [&str; 14] =
    ["NA", "N/A", "n/a", "#N/A", "<NA>", "NaT", "NaN", "nan", "NULL", "null", "None", "\\N", "-", "?"];

/// The conventions of a CSV file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Dialect {
    /// The cell delimiter. By default, one of `,`, `;`, `|` and tab is detected from the header.
    pub delimiter: Option<char>,
    /// The decimal separator. The default is `.`.
    pub decimal: Option<char>,
    /// Null markers, besides the empty cell. A quoted string is never null.
    pub nulls: Vec<String>,
    /// Text columns in which null markers are ordinary values, such as `NA` for Namibia.
    pub verbatim: Vec<String>,
    /// The time zone of times without an offset, such as `Europe/Paris`.
    pub timezone: Option<String>,
    /// The unit of numeric timestamps (since 1970): `s`, `ms`, `us` or `ns`. The default is `ms`, where that
    /// is plausible.
    pub time_unit: Option<TimeUnit>,
    /// The file's encoding, such as `windows-1252`. The default is UTF-8, or UTF-16 after its byte order
    /// mark.
    pub encoding: Option<String>,
}

/// A file decoded to UTF-8: the first lines, which were read ahead to detect the delimiter, and then the
/// rest.
pub(super) type Decoded<R> = Chain<Cursor<Vec<u8>>, DecodeReaderBytes<R, Vec<u8>>>;

/// Interprets cells by a validated dialect.
#[derive(Clone, Debug)]
pub struct Cells {
    decimal: char,
    nulls: Vec<String>,
    verbatim: Vec<String>,
    zone: Option<TimeZone>,
}

impl Dialect {
    /// Decodes a file to UTF-8, and detects its delimiter.
    pub(super) fn open<R: Read>(&self, source: R) -> Result<(Decoded<R>, u8)> {
        let encoding = match &self.encoding {
            Some(name) => Some(Encoding::for_label(name.as_bytes()).ok_or_else(|| {
                Error::invalid(format!("there is no encoding `{name}`"))
                    .hint("for example `--encoding windows-1252`")
            })?),
            None => None,
        };
        let mut decoded = DecodeReaderBytesBuilder::new().encoding(encoding).strip_bom(true).build(source);
        let mut head =
            header::head(&mut decoded).map_err(|error| Error::invalid(format!("line 1: {error}")))?;

        let announced = header::take_announced(&mut head);
        let delimiter = match self.delimiter {
            Some(delimiter) => u8::try_from(delimiter).ok().filter(u8::is_ascii).ok_or_else(|| {
                Error::invalid(format!("expected an ASCII character as the delimiter, got `{delimiter}`"))
            })?,
            None => announced.map_or_else(|| header::find_delimiter(&head), Ok)?,
        };

        Ok((Cursor::new(head).chain(decoded), delimiter))
    }

    /// Returns the interpreter of cells. Fails for an unknown time zone.
    pub fn cells(&self) -> Result<Cells> {
        let zone = |name: &String| {
            TimeZone::get(name).map_err(|_| {
                Error::invalid(format!("there is no time zone `{name}`"))
                    .hint("for example `--timezone Europe/Paris`")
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
    /// The value of a cell in a text column; empty for null.
    pub fn text<'c>(&self, cell: Cell<'c>, column: &str) -> &'c str {
        let is_null =
            !cell.is_quoted && self.is_null(cell.text) && !self.verbatim.iter().any(|name| name == column);
        if is_null { "" } else { cell.text }
    }

    /// Normalizes a cell for a column of type `kind`: a number gets a decimal point, a time gets its offset,
    /// and a null marker becomes empty. Fails for an ambiguous number or time.
    pub fn read<'c>(&self, cell: &'c str, kind: Kind) -> Result<Cow<'c, str>> {
        // A timestamp may be a number of seconds with a fraction, such as `1709251198,25`.
        let is_epoch = kind == Kind::Timestamp && cell.contains(self.decimal) && !cell.contains(':');
        let is_number = is_epoch || kind.is_numeric() || matches!(kind, Kind::Vector(_));
        if cell.trim().is_empty() || self.is_null(cell) {
            return Ok(Cow::Borrowed(""));
        }

        if is_number && self.decimal != '.' {
            // The point in `1.234` may be a thousands separator.
            return match cell.contains('.') {
                true => Err(Error::invalid(format!(
                    "`{cell}` has a point, but the decimal separator is `{}`",
                    self.decimal
                ))
                .hint("write numbers without thousands separators")),
                false => Ok(Cow::Owned(cell.replace(self.decimal, "."))),
            };
        }

        Ok(match &self.zone {
            Some(zone) if kind == Kind::Timestamp => local_time(cell)
                .map(|time| zoned(time, zone))
                .transpose()?
                .map_or(Cow::Borrowed(cell), Cow::Owned),
            _ => Cow::Borrowed(cell),
        })
    }

    /// Whether the cell is a time with an offset, or one in the dialect's time zone.
    pub fn is_time(&self, cell: &str) -> bool {
        Timestamp::from_rfc3339(cell).is_some() || (self.zone.is_some() && local_time(cell).is_some())
    }

    /// Adds a hint about the option that would make a rejected cell valid.
    pub fn explain(&self, error: Error, cell: &str) -> Error {
        let cell = cell.trim();
        let is_number = |text: &str| text.parse::<f64>().is_ok();
        if self.decimal == '.' && !is_number(cell) && is_number(&cell.replacen(',', ".", 1)) {
            error.hint("if the comma is a decimal separator: `--decimal ,`")
        } else if WORDS.contains(&cell) && !self.is_null(cell) {
            error.hint(format!("if `{cell}` stands for a missing value: `--null {cell}`"))
        } else if self.zone.is_none() && local_time(cell).is_some() {
            error.hint("name the zone of the file's times, as in `--timezone Europe/Paris`")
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

/// The time in RFC 3339. Fails in the hour that is skipped or repeated when clocks change.
fn zoned(time: DateTime, zone: &TimeZone) -> Result<String> {
    match zone.to_ambiguous_timestamp(time).offset() {
        AmbiguousOffset::Unambiguous { offset } => Ok(format!("{time}{offset}")),
        _ => Err(Error::invalid(format!(
            "{time} is skipped or repeated when the clocks change in this time zone"
        ))
        .hint("write it with its offset, such as `+02:00`")),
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
