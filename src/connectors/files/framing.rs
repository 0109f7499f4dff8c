//! Splits the bytes of a text file into records: lines, or CSV records, whose quoted fields may span lines.
//!
//! The [`Framer`] takes the file in chunks of any size, and its result does not depend on where they are cut.
//! It gives each record an offset, which is the length and the CRC-32 of the file up to the record's end. A
//! last record without a line break is held back, because its writer may not have finished it.
//!
//! A *hole*, a run of zero bytes before a record, is skipped but counts in the offsets. It appears when a log
//! is truncated while its writer goes on at its old position.

use bytes::Bytes;
use embergrid_row_files::{Dialect, Records};
use embergrid_types::Offset;

use crate::decode::MAX_RECORD_BYTES;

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
    /// Whether a byte separates fields. Until the header has been read, every usual delimiter does.
    fn is_delimiter(self, byte: u8) -> bool {
        match self {
            Layout::Lines => false,
            Layout::Csv(delimiter) => byte == delimiter,
            Layout::CsvWithHeader => matches!(byte, b',' | b';' | b'|' | b'\t'),
        }
    }
}

/// The length and the CRC-32 of a file's content so far, which are the two parts of an offset.
///
/// A partition stores the offset of the last record that it has applied, and with it a checksum of all that
/// precedes it. So any task can tell whether a file still has the content that was read.
pub(super) struct Checksum {
    length: u64,
    crc: crc32fast::Hasher,
}

impl Checksum {
    pub(super) fn at(offset: Offset) -> Self {
        Checksum { length: offset.major, crc: crc32fast::Hasher::new_with_initial(offset.minor as u32) }
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.length += bytes.len() as u64;
        self.crc.update(bytes);
    }

    pub(super) fn offset(&self) -> Offset {
        Offset { major: self.length, minor: self.crc.clone().finalize().into() }
    }
}

/// A record that is not blank.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// The offset of the record or blank line before it.
    pub(super) start: Offset,
    /// The offset after its line break.
    pub(super) end: Offset,
    /// Without line break, byte order mark and leading zero bytes.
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
    /// The offset after the last whole record or blank line.
    end: Offset,
    /// The byte position at which the present record starts, after any hole.
    start: u64,
    /// The checksum of all bytes that were consumed.
    read: Checksum,
    /// The bytes of the present record that came in earlier chunks, at most [`MAX_RECORD_BYTES`].
    partial: Vec<u8>,
}

impl Framer {
    /// Begins at the boundary of a record.
    pub(super) fn new(layout: Layout, start: Offset) -> Self {
        Framer {
            layout,
            quoting: Quoting::Boundary,
            end: start,
            start: start.major,
            read: Checksum::at(start),
            partial: Vec::new(),
        }
    }

    /// Goes on at the boundary of a later record.
    pub(super) fn seek(&mut self, start: Offset) {
        *self = Framer::new(self.layout, start);
    }

    pub(super) fn end(&self) -> Offset {
        self.end
    }

    pub(super) fn position(&self) -> u64 {
        self.read.length
    }

    /// Consumes `input` up to the end of the next record, and returns that record. If no record ends in it,
    /// all of it is consumed.
    pub(super) fn next(&mut self, input: &mut &[u8]) -> Option<Record> {
        while !input.is_empty() {
            if self.partial.is_empty() && input[0] == 0 {
                let (hole, rest) = input.split_at(input.iter().take_while(|byte| **byte == 0).count());
                self.read.update(hole);
                self.start = self.read.length;
                *input = rest;
            }

            let line_break = self.find_break(input);
            let (line, rest) = input.split_at(line_break.map_or(input.len(), |index| index + 1));
            self.read.update(line);
            *input = rest;

            let kept = &line[..line.len().min(MAX_RECORD_BYTES - self.partial.len())];
            if line_break.is_none() {
                self.partial.extend_from_slice(kept);
                return None;
            }
            let record = if self.partial.is_empty() {
                self.end_record(kept)
            } else {
                self.partial.extend_from_slice(kept);
                self.finish()
            };
            // A blank line is no record.
            let Some(record) = record else { continue };

            if self.layout == Layout::CsvWithHeader {
                // The fallback does not matter: a file with a malformed header is not read any further.
                let header = Records::open(Box::new(&record.bytes[..]), &Dialect::default());
                self.layout = Layout::Csv(header.map_or(b',', |header| header.delimiter));
            }
            return Some(record);
        }
        None
    }

    /// Ends the record here, as at the end of a complete file.
    pub(super) fn finish(&mut self) -> Option<Record> {
        let whole = std::mem::take(&mut self.partial);
        self.end_record(&whole)
    }

    /// Ends the present record, whose bytes are `whole`. Returns `None` for a blank line.
    #[inline]
    fn end_record(&mut self, whole: &[u8]) -> Option<Record> {
        let previous = std::mem::replace(&mut self.end, self.read.offset());
        let start = std::mem::replace(&mut self.start, self.end.major);

        let line = if start == 0 { whole.strip_prefix(BOM).unwrap_or(whole) } else { whole };
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let is_overlong = self.end.major - start > MAX_RECORD_BYTES as u64;
        if !is_overlong && line.trim_ascii().is_empty() {
            return None;
        }

        // The bytes are copied, so that the record does not keep a whole chunk of its file in memory.
        Some(Record { start: previous, end: self.end, bytes: Bytes::copy_from_slice(line), is_overlong })
    }

    /// Finds the index of the line break that ends the present record, and tracks the quoting up to there.
    fn find_break(&mut self, input: &[u8]) -> Option<usize> {
        let layout = self.layout;
        let quoting = &mut self.quoting;
        if layout == Layout::Lines {
            return memchr::memchr(b'\n', input);
        }

        // Beyond this position even a quoted line break ends the record. So a quote that is never closed
        // costs one overlong record, and not the rest of the file.
        let limit = self.start + MAX_RECORD_BYTES as u64;
        for (index, &byte) in input.iter().enumerate() {
            let position = self.read.length + index as u64;
            if byte == b'\n' && (*quoting != Quoting::Quoted || position >= limit) {
                *quoting = Quoting::Boundary;
                return Some(index);
            }
            *quoting = match (*quoting, byte) {
                (Quoting::Boundary, b'"') => Quoting::Quoted,
                (Quoting::Quoted, b'"') => Quoting::Boundary,
                (Quoting::Quoted, _) => Quoting::Quoted,
                _ if layout.is_delimiter(byte) => Quoting::Boundary,
                // A byte order mark does not begin the first field, which may still be quoted.
                (state, _) if position < 3 && byte == BOM[position as usize] => state,
                _ => Quoting::Unquoted,
            };
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(layout: Layout, input: &[u8], chunk_bytes: usize) -> Vec<Record> {
        let mut framer = Framer::new(layout, Offset::ZERO);
        let mut records = Vec::new();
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
                .map(|one| (one.end.major, one.bytes))
                .collect();
            assert_eq!(records, [(12, "\"a\nb\",c".into()), (29, Bytes::from("5\" disk,\"x\"\"\ny\""))]);
        }
        assert_eq!(
            split(Layout::Lines, b"\"a\n \r\nb\nc", 2).iter().map(|one| one.end.major).collect::<Vec<_>>(),
            [3, 8]
        );
    }

    #[test]
    fn a_hole_is_no_part_of_a_record_but_of_its_checksum() {
        let input = [b"a\n", &vec![0; MAX_RECORD_BYTES][..], b"b\n"].concat();
        let start = Offset { major: 2, minor: crc32fast::hash(b"a\n").into() };
        let end = Offset { major: input.len() as u64, minor: crc32fast::hash(&input).into() };
        assert_eq!(
            split(Layout::Lines, &input, 1 << 16)[1],
            Record { start, end, bytes: "b".into(), is_overlong: false }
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
