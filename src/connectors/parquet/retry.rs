//! Decodes the dead letters of a Parquet source for a retry.
//!
//! A *dead letter* is a record that the source could not write. For Parquet, it names the file and the number
//! of the row. The row is read from that file again, because the source may have been changed to read other
//! columns.

use std::collections::VecDeque;

use bytes::Bytes;
use embergrid_types::{Error, Offset, Result};
use futures_util::future::BoxFuture;

use super::ParquetFile;
use crate::{
    decode::Writes,
    definition::SourceDefinition,
    files::{Object, Store},
    source::{
        Context, Item,
        retry::{RetryDecoder, incomplete},
    },
};

struct Rereader<'a> {
    source: &'a SourceDefinition,
    store: Store,
    open: Option<OpenFile>,
    /// Whether any file so far was written by a sink, and so is a log of changes that may include deletes.
    has_read_change_log: bool,
}

/// The file of the last letter, which the next one probably shares.
struct OpenFile {
    object: Object,
    file: ParquetFile,
    /// The decoded rows after that letter's.
    rows: VecDeque<Item>,
}

/// The decoder for the dead letters of a Parquet source.
pub(crate) fn retry_decoder(source: &SourceDefinition) -> Result<Box<dyn RetryDecoder + '_>> {
    Ok(Box::new(Rereader {
        source,
        store: Store::open(&source.options, &source.connection)?,
        open: None,
        has_read_change_log: false,
    }))
}

impl RetryDecoder for Rereader<'_> {
    fn decode(&mut self, _: Bytes, context: Context) -> BoxFuture<'_, Result<Writes>> {
        Box::pin(async move {
            let Context::Parquet { file, number } = context else { return Ok(incomplete()) };
            let (object, id) = &*file;
            match self.read(object, id, number).await {
                Ok(item) => Ok(Writes { removal: None, write: Some(item.decoded) }),
                Err(error) if error.is_transient() => Err(error),
                Err(error) => Ok(error.within("failed to read the row from its file again").into()),
            }
        })
    }

    fn has_met_deletes(&self) -> bool {
        self.has_read_change_log
    }
}

impl Rereader<'_> {
    /// Reads the row with this number, from 1.
    async fn read(&mut self, object: &Object, id: &str, number: u64) -> Result<Item> {
        let open = match self.open.take().filter(|open| open.object == *object) {
            Some(open) => open,
            None => OpenFile {
                object: object.clone(),
                file: ParquetFile::open(self.source, &self.store, object, id).await?,
                rows: VecDeque::new(),
            },
        };
        self.has_read_change_log |= open.file.is_change_log();
        let OpenFile { file, rows, .. } = self.open.insert(open);

        // Letters come in the order of their rows, so this row may already be decoded.
        while rows.front().is_some_and(|row| row.offset != Offset::new(number)) {
            rows.pop_front();
        }
        if rows.is_empty() {
            // A row's offset is its number, and `seek` goes on after the given offset.
            file.seek(Offset::new(number.saturating_sub(1)));
            if let Some(items) = file.next().await? {
                rows.extend(items);
            }
        }
        rows.pop_front().ok_or_else(|| Error::invalid("the file has no such row"))
    }
}
