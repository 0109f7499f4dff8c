//! Decodes the records of a text file, in the encoding `json`, `csv` or `text`, into writes of rows.
//!
//! The caller reads the file and hands its bytes to [`Records`], which splits them with a [`Framer`] and
//! decodes each record. An offset consists of the length (`major`) and the CRC-32 (`minor`) of the file up to
//! the end of a record. The same decoder serves the retry of dead letters, the records that could not be
//! written.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use embergrid_api::resource::source::Encoding;
use embergrid_types::{Offset, Result};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::framing::{Framer, Layout, Record};
use crate::{
    decode::{Decoder, Metadata, Writes, too_long},
    definition::SourceDefinition,
    source::{
        Context, Item,
        context::TextFile,
        push_writes,
        retry::{RetryDecoder, incomplete},
    },
};

/// The most records that are decoded before they are passed on.
const BATCH_RECORDS: usize = 512;
/// A flag in the minor part of an offset, above the 32 bits of the checksum.
///
/// One record may give two writes, a removal and a put, and each needs an offset of its own. The removal gets
/// the offset at the record's start with this flag, which sorts after the previous record.
const WITHIN: u64 = 1 << 32;

/// The last record boundary at or before a watermark, the offset that a partition has applied. A reader that
/// resumes there reads a half-applied record again.
pub(super) fn boundary(watermark: Offset) -> Offset {
    Offset { minor: watermark.minor & !WITHIN, ..watermark }
}

/// The layout and the decoder, which the files of a source share.
#[derive(Clone)]
pub(super) struct TextFormat {
    pub(super) layout: Layout,
    decoder: Arc<Mutex<Decoder>>,
}

impl TextFormat {
    pub(super) fn new(source: &SourceDefinition) -> Result<Self> {
        let decoder = Decoder::new(source)?;
        let layout = match source.entry.spec.encoding {
            Some(Encoding::Csv) if decoder.needs_header() => Layout::CsvWithHeader,
            Some(Encoding::Csv) => Layout::Csv(b','),
            _ => Layout::Lines,
        };
        Ok(TextFormat { layout, decoder: Arc::new(Mutex::new(decoder)) })
    }
}

/// Turns the bytes of one file into items. The caller reads at [`position`](Self::position).
pub(super) struct Records {
    format: TextFormat,
    framer: Framer,
    header: Option<Bytes>,
    /// The offset up to which records are skipped.
    start: Offset,
    path: String,
    seed: u64,
    /// The bytes that were read but not yet framed. They begin at [`position`](Self::position).
    buffer: Bytes,
}

impl Records {
    /// Begins at the start of a file. `seed` stands for the file in `@id`, the metadata field that identifies
    /// each record.
    pub(super) fn new(format: &TextFormat, path: &str, seed: u64) -> Self {
        let format = format.clone();
        let start = Offset::ZERO;
        let path = path.to_owned();
        Records {
            framer: Framer::new(format.layout, start),
            format,
            header: None,
            start,
            path,
            seed,
            buffer: Bytes::new(),
        }
    }

    /// Skips the records up to an offset. A header is still read first.
    pub(super) fn resume(&mut self, start: Offset) {
        self.start = start;
        if !self.needs_header() && self.position() < start.major {
            let skipped = (start.major - self.position()).min(self.buffer.len() as u64);
            self.buffer = self.buffer.slice(skipped as usize..);
            self.framer.seek(start);
        }
    }

    /// The position of the next byte to decode.
    pub(super) fn position(&self) -> u64 {
        self.framer.position()
    }

    /// The offset of the last whole record or blank line.
    pub(super) fn end(&self) -> Offset {
        self.framer.end().max(self.start)
    }

    pub(super) fn needs_header(&self) -> bool {
        self.format.layout == Layout::CsvWithHeader && self.header.is_none()
    }

    pub(super) fn needs_bytes(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Hands in the next bytes of the file. Call it only when [`needs_bytes`](Self::needs_bytes) is true.
    pub(super) fn fill(&mut self, bytes: Bytes) {
        self.buffer = bytes;
    }

    /// Decodes some of the buffered bytes. Fails if the header does not fit the map.
    pub(super) fn decode(&mut self) -> Result<Vec<Item>> {
        // The header is taken alone, because the reader may have to skip ahead after it.
        let count = if self.needs_header() { 1 } else { BATCH_RECORDS };
        let mut input = &self.buffer[..];
        let mut records = Vec::with_capacity(count);
        records.extend(std::iter::from_fn(|| self.framer.next(&mut input)).take(count));
        self.buffer = self.buffer.slice_ref(input);
        self.items(records)
    }

    /// The last record of a complete file, if it has no line break.
    pub(super) fn finish(&mut self) -> Result<Vec<Item>> {
        let records = self.framer.finish().into_iter().collect();
        self.items(records)
    }

    fn items(&mut self, mut records: Vec<Record>) -> Result<Vec<Item>> {
        if self.needs_header() {
            self.header = records.pop().map(|record| record.bytes);
            self.resume(self.start);
        }

        // All files of the source share the decoder, so it may have had another header since the last batch.
        let mut decoder = self.format.decoder.lock();
        if let Some(header) = &self.header {
            decoder.read_header(&self.path, header)?;
        }

        let mut items = Vec::with_capacity(records.len());
        let file =
            Arc::new(TextFile { path: self.path.clone(), seed: self.seed, header: self.header.clone() });
        for Record { start, end, bytes, is_overlong } in records {
            let (writes, context) = if is_overlong {
                (too_long().into(), Context::None)
            } else {
                let context = Context::Line { file: file.clone(), end: end.major };
                (writes(&mut decoder, &file, &bytes, end.major), context)
            };
            let within = Offset { minor: start.minor | WITHIN, ..start };
            push_writes(&mut items, writes, within, end, bytes, context);
        }
        Ok(items)
    }
}

/// Decodes one record, which ends at the byte position `end` of its file.
#[inline]
fn writes(decoder: &mut Decoder, file: &TextFile, record: &[u8], end: u64) -> Writes {
    let id = RecordId { seed: file.seed, record, end };
    decoder.writes(&Metadata { id: Some(&id), ..Metadata::of(&file.path) }, record)
}

/// The decoder for the dead letters of a source of text files.
pub(crate) fn retry_decoder(source: &SourceDefinition) -> Result<Box<dyn RetryDecoder + '_>> {
    Ok(Box::new(TextFormat::new(source)?))
}

impl RetryDecoder for TextFormat {
    fn decode(&mut self, record: Bytes, context: Context) -> BoxFuture<'_, Result<Writes>> {
        Box::pin(async move {
            let Context::Line { file, end } = context else { return Ok(incomplete()) };
            let mut decoder = self.decoder.lock();
            if let Some(header) = &file.header
                && let Err(error) = decoder.read_header(&file.path, header)
            {
                return Ok(Writes::from(error));
            }
            Ok(writes(&mut decoder, &file, &record, end))
        })
    }
}

/// The `@id` of a record. It does not depend on the inode, which changes when a log is copied. The hash of
/// the record tells apart files that begin alike.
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
