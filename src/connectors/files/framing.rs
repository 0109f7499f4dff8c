//! Splits the bytes of a file into records. The result does not depend on how the bytes arrive.

use bytes::Bytes;

use crate::decode::MAX_RECORD_BYTES;
use embergrid_service::row_files::{Dialect, Records};

const BOM: &[u8] = b"\xEF\xBB\xBF";

/// The rule by which a file divides into records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    Lines,
    /// CSV with this delimiter.
    Csv(u8),
    /// CSV whose first record shows the delimiter.
    CsvWithHeader,
}

impl Layout {
    fn is_delimiter(self, byte: u8) -> bool {
        match self {
            Layout::Lines => false,
            Layout::Csv(delimiter) => byte == delimiter,
            Layout::CsvWithHeader => matches!(byte, b',' | b';' | b'|' | b'\t'),
        }
    }
}

/// A record that is not blank.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// The position after its line break.
    pub(super) end: u64,
    /// Without line break and byte order mark.
    pub(super) bytes: Bytes,
    /// Whether only its first [`MAX_RECORD_BYTES`] were kept.
    pub(super) is_overlong: bool,
}

/// The position in a CSV record. A quote is special only at the start of a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quoting {
    /// At the start of a field, or after a closing quote: a quote (re)opens the field.
    Boundary,
    Unquoted,
    Quoted,
}

/// An incremental splitter of lines, or of CSV records.
pub(super) struct Framer {
    /// The layout of the rest of the file.
    layout: Layout,
    quoting: Quoting,
    /// The position after the last whole record or blank line.
    end: u64,
    /// The position after the last byte that it was given.
    position: u64,
    partial: Vec<u8>,
}

impl Framer {
    /// Begins at the boundary of a record.
    pub(super) fn new(layout: Layout, start: u64) -> Self {
        Framer { layout, quoting: Quoting::Boundary, end: start, position: start, partial: Vec::new() }
    }

    /// Goes on at the boundary of a later record.
    pub(super) fn seek(&mut self, start: u64) {
        *self = Framer::new(self.layout, start);
    }

    pub(super) fn end(&self) -> u64 {
        self.end
    }

    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// Consumes input up to the end of the next record, or all of it.
    pub(super) fn next(&mut self, input: &mut &[u8]) -> Option<Record> {
        while !input.is_empty() {
            let line_break = self.find_break(input);
            let (line, rest) = input.split_at(line_break.map_or(input.len(), |at| at + 1));
            self.partial.extend_from_slice(&line[..line.len().min(MAX_RECORD_BYTES - self.partial.len())]);
            (self.position, *input) = (self.position + line.len() as u64, rest);
            if line_break.is_some()
                && let Some(record) = self.finish()
            {
                if self.layout == Layout::CsvWithHeader {
                    // After a malformed header every record is a dead letter, whatever the delimiter.
                    let header = Records::open(Box::new(&record.bytes[..]), &Dialect::default());
                    self.layout = Layout::Csv(header.map_or(b',', |header| header.delimiter));
                }
                return Some(record);
            }
        }
        None
    }

    /// Ends the record here, as at the end of an immutable file.
    pub(super) fn finish(&mut self) -> Option<Record> {
        let start = std::mem::replace(&mut self.end, self.position);
        let whole = Bytes::from(std::mem::take(&mut self.partial));
        let line = whole.strip_prefix(BOM).filter(|_| start == 0).unwrap_or(&whole);
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let is_overlong = self.end - start > MAX_RECORD_BYTES as u64;
        (is_overlong || !line.trim_ascii().is_empty()).then(|| Record {
            end: self.end,
            bytes: whole.slice_ref(line),
            is_overlong,
        })
    }

    fn find_break(&mut self, input: &[u8]) -> Option<usize> {
        let (layout, quoting) = (self.layout, &mut self.quoting);
        if layout == Layout::Lines {
            return input.iter().position(|byte| *byte == b'\n');
        }
        // A quote that is never closed takes at most one overlong record with it.
        let limit = self.end + MAX_RECORD_BYTES as u64;
        input.iter().zip(self.position..).position(|(&byte, at)| {
            let is_break = byte == b'\n' && (*quoting != Quoting::Quoted || at >= limit);
            *quoting = match (*quoting, byte) {
                _ if is_break => Quoting::Boundary,
                (Quoting::Boundary, b'"') => Quoting::Quoted,
                (Quoting::Quoted, b'"') => Quoting::Boundary,
                (Quoting::Quoted, _) => Quoting::Quoted,
                _ if layout.is_delimiter(byte) => Quoting::Boundary,
                (state, _) if at < 3 && byte == BOM[at as usize] => state,
                _ => Quoting::Unquoted,
            };
            is_break
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(layout: Layout, input: &[u8], chunk_bytes: usize) -> Vec<Record> {
        let (mut framer, mut records) = (Framer::new(layout, 0), Vec::new());
        for mut chunk in input.chunks(chunk_bytes) {
            records.extend(std::iter::from_fn(|| framer.next(&mut chunk)));
        }
        records
    }

    #[test]
    fn only_whole_records_are_returned_however_they_arrive() {
        let input = "\u{feff}\"a\nb\",c\r\n\n5\" disk,\"x\"\"\ny\"\nopen,\"z\n".as_bytes();
        for chunk_bytes in 1..=input.len() {
            let records: Vec<_> = split(Layout::CsvWithHeader, input, chunk_bytes)
                .into_iter()
                .map(|one| (one.end, one.bytes))
                .collect();
            assert_eq!(records, [(12, "\"a\nb\",c".into()), (29, Bytes::from("5\" disk,\"x\"\"\ny\""))]);
        }
        assert_eq!(
            split(Layout::Lines, b"\"a\n \r\nb\nc", 2).iter().map(|one| one.end).collect::<Vec<_>>(),
            [3, 8]
        );
    }

    #[test]
    fn a_quote_after_another_delimiter_than_the_headers_opens_no_field() {
        let records = split(Layout::CsvWithHeader, b"id\tnote\n1\the said,\"hi\n2\t\"a\nb\"\n", 3);
        let records: Vec<_> = records.into_iter().map(|one| one.bytes).collect();
        assert_eq!(records, ["id\tnote", "1\the said,\"hi", "2\t\"a\nb\""]);
    }

    #[test]
    fn an_overlong_record_is_cut_and_ends_at_the_next_line_break() {
        let input = [b"\"", &vec![b'x'; MAX_RECORD_BYTES][..], b"\nnext\n"].concat();
        let records = split(Layout::Csv(b','), &input, 1 << 16);
        assert!(records[0].is_overlong && records[0].bytes.len() == MAX_RECORD_BYTES);
        assert!(!records[1].is_overlong && records[1].bytes == "next");
    }
}
