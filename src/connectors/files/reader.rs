//! Reads the records of one version of a file, with one interface for text and for Parquet.
//!
//! Text is fetched in chunks on a blocking thread by [`Content`], which decompresses it, and is then split
//! and decoded by [`Records`]. Parquet is left to [`ParquetFile`].

use std::sync::Arc;

use embergrid_types::{Offset, Result};
use parking_lot::Mutex;

use super::{Scratch, blocking, content::Content, listing::File, records::Records};
use crate::{parquet::ParquetFile, source::Item};

/// The number of bytes of text that are read at once.
pub(super) const CHUNK_BYTES: usize = 256 << 10;
/// The number of bytes that are read to see how a file begins.
pub(super) const SAMPLE_BYTES: usize = 4 << 10;

/// A reader up to the listed size of a file. Its errors are `invalid` for a bad file.
pub(super) enum Reader {
    Text(Box<TextFile>),
    Parquet(Box<ParquetFile>),
}

/// A file in `json`, `csv` or `text`.
pub(super) struct TextFile {
    content: Arc<Mutex<Content>>,
    records: Records,
    chunk_bytes: usize,
    /// Whether the end of the file ends its last record. It is cleared once that record was returned.
    is_complete: bool,
}

impl TextFile {
    pub(super) fn new(content: Content, records: Records, chunk_bytes: usize, is_complete: bool) -> Self {
        TextFile { content: Arc::new(Mutex::new(content)), records, chunk_bytes, is_complete }
    }

    async fn next(&mut self) -> Result<Option<Vec<Item>>> {
        if self.records.needs_bytes() {
            let content = self.content.clone();
            let position = self.records.position();
            let length = self.chunk_bytes;
            let bytes = blocking(move || content.lock().read(position, length)).await?;
            if bytes.is_empty() {
                // In a file that may still grow, a last record without a line break waits for its rest.
                if !self.is_complete {
                    return Ok(None);
                }
                self.is_complete = false;
                return self.records.finish().map(Some);
            }
            self.records.fill(bytes.into());
        }
        self.records.decode().map(Some)
    }
}

impl Reader {
    /// Makes the reader go on after `start`. Call it before the first read.
    ///
    /// `furthest` is the greatest offset that any partition has applied. It tells a Parquet file in which
    /// order its rows were begun.
    pub(super) fn resume(&mut self, start: Offset, furthest: Offset) {
        match self {
            Reader::Text(text) => text.records.resume(start),
            Reader::Parquet(parquet) => parquet.resume(start, furthest),
        }
    }

    /// Returns the next records, or `None` at the end. The list may be empty before the end.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Item>>> {
        match self {
            Reader::Text(text) => text.next().await,
            Reader::Parquet(parquet) => parquet.next().await,
        }
    }

    /// The offset up to which the file is read.
    pub(super) fn end(&self) -> Offset {
        match self {
            Reader::Text(text) => text.records.end(),
            Reader::Parquet(parquet) => parquet.offset(),
        }
    }

    /// Estimates how many stored bytes are read. For Parquet, that is in proportion to the rows. A compressed
    /// file counts as unread until its end.
    pub(super) fn bytes_read(&self, file: &File) -> u64 {
        match self {
            Reader::Text(_) if self.is_compressed() => 0,
            Reader::Text(_) => self.end().major,
            Reader::Parquet(parquet) => {
                let rows_read = u128::from(self.end().major);
                let rows = u128::from(parquet.rows().max(1));
                (u128::from(file.size) * rows_read / rows) as u64
            }
        }
    }

    pub(super) fn is_compressed(&self) -> bool {
        matches!(self, Reader::Text(text) if text.content.lock().is_compressed())
    }

    /// Frees the memory of Parquet's pages or of zstd's window, in exchange for a temporary file. A source
    /// needs this when it reads many files side by side.
    pub(super) async fn release(&mut self, scratch: &Scratch) -> Result<()> {
        match self {
            Reader::Text(text) if text.content.lock().is_zstd => {
                let content = text.content.clone();
                let scratch = scratch.clone();
                blocking(move || content.lock().spill(&scratch)).await?;
            }
            Reader::Text(_) => {}
            Reader::Parquet(parquet) => parquet.release(),
        }
        Ok(())
    }

    /// Fails if the header of a CSV file does not fit the map. It may consume records.
    pub(super) async fn check_header(&mut self) -> Result<()> {
        let Reader::Text(text) = self else { return Ok(()) };
        while text.records.needs_header() {
            if text.next().await?.is_none() {
                break;
            }
        }
        Ok(())
    }
}
