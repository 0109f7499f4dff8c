//! Reads the records of one version of a file.

use std::sync::Arc;

use embergrid_types::{Offset, Result};
use parking_lot::Mutex;

use super::{Scratch, blocking, content::Content, listing::File, records::Records};
use crate::{parquet::ParquetFile, source::Item};

/// The bytes of text that are read at once, and those that are read to see how a file begins.
pub(super) const CHUNK_BYTES: usize = 256 << 10;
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
                return std::mem::take(&mut self.is_complete).then(|| self.records.finish()).transpose();
            }
            self.records.fill(bytes.into());
        }
        self.records.decode().map(Some)
    }
}

impl Reader {
    /// Before the first read: goes on after `start`, in a split whose greatest watermark is `furthest`.
    pub(super) fn resume(&mut self, start: Offset, furthest: Offset) {
        match self {
            Reader::Text(text) => text.records.resume(start),
            Reader::Parquet(parquet) => parquet.resume(start, furthest),
        }
    }

    /// Some further records, or possibly no record; none at the end.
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

    /// The stored bytes that are read; for Parquet, in proportion to the rows.
    pub(super) fn bytes_read(&self, file: &File) -> u64 {
        match self {
            Reader::Text(_) if self.is_compressed() => 0,
            Reader::Text(_) => self.end().major,
            Reader::Parquet(parquet) => {
                (u128::from(file.size) * u128::from(self.end().major) / u128::from(parquet.rows().max(1)))
                    as u64
            }
        }
    }

    pub(super) fn is_compressed(&self) -> bool {
        matches!(self, Reader::Text(text) if text.content.lock().is_compressed())
    }

    /// Frees the pages of Parquet, or the window of zstd, in exchange for a temporary file.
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
        if let Reader::Text(text) = self {
            while text.records.needs_header() && text.next().await?.is_some() {}
        }
        Ok(())
    }
}
