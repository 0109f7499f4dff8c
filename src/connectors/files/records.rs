//! Decodes the records of a file in `json`, `csv` or `text`.

use std::fmt;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::framing::{Framer, Layout, Record};
use crate::{
    decode::{Decoder, Metadata, too_long},
    definition::SourceDefinition,
    source::Item,
};
use embergrid_api::resource::source::Encoding;
use embergrid_base::types::{Offset, Result};

/// The most records that are decoded before they are passed on.
const BATCH_RECORDS: usize = 512;

/// Turns the bytes of one file after another into items. The caller reads at [`position`](Self::position).
pub(super) struct Records {
    pub(super) layout: Layout,
    decoder: Decoder,
    framer: Framer,
    /// None until the header of this file is read.
    header: Option<Result<()>>,
    start: u64,
    path: String,
    seed: u64,
    /// The bytes at the position.
    buffer: bytes::Bytes,
}

impl Records {
    pub(super) fn new(source: &SourceDefinition) -> Result<Self> {
        let decoder = Decoder::new(source)?;
        let layout = match source.entry.spec.encoding {
            Some(Encoding::Csv) if decoder.needs_header() => Layout::CsvWithHeader,
            Some(Encoding::Csv) => Layout::Csv(b','),
            _ => Layout::Lines,
        };
        Ok(Records {
            layout,
            decoder,
            framer: Framer::new(layout, 0),
            header: None,
            start: 0,
            path: String::new(),
            seed: 0,
            buffer: bytes::Bytes::new(),
        })
    }

    /// Turns to the records of a file after `start`; its header is read first. `seed` stands for the file in `@id`.
    pub(super) fn begin(&mut self, path: &str, seed: u64, start: u64) {
        let has_header = self.layout == Layout::CsvWithHeader;
        self.framer = Framer::new(self.layout, if has_header { 0 } else { start });
        self.header = (!has_header).then_some(Ok(()));
        (self.path, self.seed, self.start, self.buffer) = (path.to_owned(), seed, start, bytes::Bytes::new());
    }

    /// The position of the next byte to decode.
    pub(super) fn position(&self) -> u64 {
        self.framer.position()
    }

    /// The position after the last whole record or blank line.
    pub(super) fn end(&self) -> u64 {
        self.framer.end().max(self.start)
    }

    /// Fails if the header does not fit the map, which makes each record of the file a dead letter.
    pub(super) fn check_header(&self) -> Result<()> {
        self.header.clone().unwrap_or(Ok(()))
    }

    pub(super) fn needs_bytes(&self) -> bool {
        self.buffer.is_empty()
    }

    pub(super) fn fill(&mut self, bytes: bytes::Bytes) {
        self.buffer = bytes;
    }

    /// Decodes some of the bytes that it was given.
    pub(super) fn decode(&mut self) -> Vec<Item> {
        let buffer = std::mem::take(&mut self.buffer);
        let (mut input, mut items) = (&buffer[..], Vec::new());
        while items.len() < BATCH_RECORDS
            && let Some(record) = self.framer.next(&mut input)
        {
            items.extend(self.item(record));
            if self.framer.position() < self.start {
                self.framer.seek(self.start);
                return items;
            }
        }
        self.buffer = buffer.slice_ref(input);
        items
    }

    /// The last record of an immutable file, if it has no line break.
    pub(super) fn finish(&mut self) -> Option<Item> {
        self.framer.finish().and_then(|record| self.item(record))
    }

    /// None for the header.
    fn item(&mut self, Record { end, bytes, is_overlong }: Record) -> Option<Item> {
        let Some(header) = &self.header else {
            self.header = Some(self.decoder.read_header(&bytes));
            return None;
        };
        let decoded = header.clone().and_then(|()| {
            if is_overlong {
                return Err(too_long());
            }
            let id = RecordId { seed: self.seed, record: &bytes, end };
            self.decoder.decode(&Metadata { key: None, time: None, topic: &self.path, id: Some(&id) }, &bytes)
        });
        Some(Item { offset: Offset::new(end), decoded, payload: bytes })
    }
}

/// `@id`. It has no inode, which a copy changes; the record's hash tells apart files that begin alike.
struct RecordId<'a> {
    seed: u64,
    record: &'a [u8],
    end: u64,
}

impl fmt::Display for RecordId<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}:{}", xxh3_64_with_seed(self.record, self.seed), self.end)
    }
}
