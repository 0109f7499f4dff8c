//! Supplies the `parquet` crate with the pages of a column chunk (one column of one row group), in bounded
//! memory.
//!
//! The crate trusts the sizes in a file, so a small hostile file could make it allocate without limit.
//! [`Chunk`] reads ahead, and checks each page header before the crate sees it. [`Pages`] decompresses each
//! page, and charges it to a [`Budget`] that all columns of the row group share.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use ::parquet::{
    basic::{Compression, Type},
    column::page::{Page, PageMetadata, PageReader},
    errors::Result,
    file::{
        metadata::ColumnChunkMetaData,
        reader::{ChunkReader, Length},
        serialized_reader::SerializedPageReader,
    },
    schema::types::ColumnDescPtr,
};
use bytes::{Buf, Bytes};
use embergrid_types::Error;
use parking_lot::Mutex;

use super::{RandomAccess, codec::Codec, corrupt, delta, external, thrift};

/// The maximum size of a page header, whose statistics may hold values.
const MAX_HEADER_BYTES: u64 = 32 << 10;
/// The maximum size of a page. Most writers aim at 1 MiB, DuckDB at 100 MiB.
pub(super) const MAX_PAGE_BYTES: u64 = 256 << 20;
/// The maximum size of the pages of all columns that are in use for one batch.
const MAX_BATCH_BYTES: u64 = 1 << 30;
/// The maximum size of a fixed-size value. The `parquet` crate allocates it for a whole batch before it looks
/// at the page.
const MAX_FIXED_BYTES: i32 = 64 << 10;
/// The size of a decoded entry of a dictionary.
const ENTRY_BYTES: u64 = 32;
/// The charge for an element of a list: run-length encoding lets a tiny page hold a huge row.
const ELEMENT_BYTES: u64 = 16;
/// The charge for an element of a list that is kept with its repetition level, for a path to pick from.
const KEPT_ELEMENT_BYTES: u64 = 64;

/// The memory of the pages of one row group, in bytes.
#[derive(Default)]
pub(super) struct Budget {
    used: u64,
    /// The part of `used` for pages that only the current batch refers to.
    finished: u64,
}

impl Budget {
    /// Releases the charge for the pages that only the previous batch needed.
    pub(super) fn begin_batch(&mut self) {
        self.used -= std::mem::take(&mut self.finished);
    }
}

pub(super) fn too_large(what: &str, limit: u64) -> Error {
    Error::invalid(format!("{what} more than the limit of {} MiB", limit >> 20))
        .hint("write the file with smaller pages or row groups")
}

/// The bytes of one column chunk.
struct Chunk {
    file: Arc<dyn RandomAccess>,
    end: u64,
    read_ahead: u64,
    /// The bytes of the last read, and their offset.
    buffer: Mutex<(u64, Bytes)>,
    /// The size that the last header declares for its page.
    page_bytes: AtomicUsize,
}

impl Chunk {
    fn read(&self, Range { start, end }: Range<u64>) -> Result<Bytes> {
        if start > end || end > self.end {
            return Err(external(corrupt("a page ends after its column")));
        }

        // A large page is not kept beside its decompressed copy.
        if end - start > self.read_ahead {
            return self.file.read(start..end).map_err(external);
        }

        let (offset, bytes) = &mut *self.buffer.lock();
        if start < *offset || end > *offset + bytes.len() as u64 {
            let ahead = self.end.min(start + self.read_ahead);
            *bytes = self.file.read(start..ahead).map_err(external)?;
            *offset = start;
        }
        Ok(bytes.slice((start - *offset) as usize..(end - *offset) as usize))
    }
}

impl Length for Chunk {
    fn len(&self) -> u64 {
        self.end
    }
}

impl ChunkReader for Chunk {
    type T = bytes::buf::Reader<Bytes>;

    /// Reads and checks a page header. The `parquet` crate calls this for nothing else, because [`Pages`]
    /// never lets it peek.
    fn get_read(&self, start: u64) -> Result<Self::T> {
        let header = self.read(start..self.end.min(start + MAX_HEADER_BYTES))?;
        match thrift::page_size(&header) {
            Some(bytes @ ..=MAX_PAGE_BYTES) => {
                self.page_bytes.store(bytes as usize, Relaxed);
                Ok(header.reader())
            }
            Some(_) => Err(external(too_large("a page has", MAX_PAGE_BYTES))),
            None => Err(external(corrupt("a page header is malformed or larger than 32 KiB"))),
        }
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes> {
        self.read(start..start + length as u64)
    }
}

/// The decompressed pages of one column chunk.
pub(super) struct Pages {
    inner: SerializedPageReader<Chunk>,
    chunk: Arc<Chunk>,
    /// With a codec, `inner` returns the pages as they are stored.
    codec: Option<Codec>,
    column: ColumnDescPtr,
    peeked: Option<Page>,
    element_bytes: u64,
    budget: Arc<Mutex<Budget>>,
    /// The charge for the last data page.
    charged: u64,
}

impl Pages {
    /// Each read of the file takes at least `read_ahead` bytes, if the chunk has them.
    pub(super) fn open(
        file: &Arc<dyn RandomAccess>,
        chunk: &ColumnChunkMetaData,
        rows: usize,
        keeps_entries: bool,
        read_ahead: u64,
        budget: &Arc<Mutex<Budget>>,
    ) -> Result<Self> {
        let codec = Codec::of(chunk.compression()).map_err(external)?;
        let column = chunk.column_descr();
        if column.physical_type() == Type::FIXED_LEN_BYTE_ARRAY && column.type_length() > MAX_FIXED_BYTES {
            let error =
                Error::invalid(format!("the column `{}` has a fixed size above 64 KiB", column.name()));
            return Err(external(error.hint("write it as a byte array of variable size")));
        }

        let (start, len) = chunk.byte_range();
        if start + len > file.size() {
            return Err(external(corrupt("a column ends after the file")));
        }

        let read_ahead = read_ahead.max(2 * MAX_HEADER_BYTES);
        let bytes = Arc::new(Chunk {
            file: file.clone(),
            end: start + len,
            read_ahead,
            buffer: Mutex::default(),
            page_bytes: AtomicUsize::new(0),
        });

        // If `codec` decompresses the pages, the crate is told that they are not compressed.
        let compression = if codec.is_some() { Compression::UNCOMPRESSED } else { chunk.compression() };
        let stored = chunk.clone().into_builder().set_compression(compression).build()?;
        Ok(Pages {
            inner: SerializedPageReader::new(bytes.clone(), &stored, rows, None)?,
            chunk: bytes,
            codec,
            column: chunk.column_descr_ptr(),
            peeked: None,
            element_bytes: if keeps_entries { KEPT_ELEMENT_BYTES } else { ELEMENT_BYTES },
            budget: budget.clone(),
            charged: 0,
        })
    }

    /// Adds a page to the budget. A dictionary stays charged for the whole row group. A data page stays
    /// charged until the end of the batch in which its successor is read.
    fn charge(&mut self, page: &Page) -> Result<()> {
        let mut budget = self.budget.lock();
        let bytes = page.buffer().len() as u64;
        let values = u64::from(page.num_values());
        if page.is_dictionary_page() {
            budget.used += bytes + values * ENTRY_BYTES;
        } else {
            budget.finished += self.charged;
            self.charged =
                bytes + if self.column.max_rep_level() > 0 { values * self.element_bytes } else { 0 };
            budget.used += self.charged;
        }

        if budget.used > MAX_BATCH_BYTES {
            return Err(external(too_large("the pages of some rows need", MAX_BATCH_BYTES)));
        }
        Ok(())
    }
}

impl PageReader for Pages {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        if let Some(page) = self.peeked.take() {
            return Ok(Some(page));
        }

        let Some(mut page) = self.inner.get_next_page()? else { return Ok(None) };
        if let Some(codec) = self.codec {
            codec.inflate(&mut page, self.chunk.page_bytes.load(Relaxed)).map_err(external)?;
        }
        delta::to_plain(&mut page, &self.column).map_err(external)?;
        self.charge(&page)?;
        Ok(Some(page))
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        self.peeked = self.get_next_page()?;
        Ok(self.peeked.as_ref().map(|page| PageMetadata {
            num_rows: match page {
                Page::DataPageV2 { num_rows, .. } => Some(*num_rows as usize),
                _ => None,
            },
            num_levels: page.is_data_page().then(|| page.num_values() as usize),
            is_dict: page.is_dictionary_page(),
        }))
    }

    fn skip_next_page(&mut self) -> Result<()> {
        self.get_next_page().map(drop)
    }
}

impl Iterator for Pages {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Self::Item> {
        self.get_next_page().transpose()
    }
}
