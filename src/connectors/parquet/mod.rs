//! Parquet files as the records of a source, and as the target of a sink.
//!
//! # Source
//! Each row is a record, whose offset is its number from 1. Only the columns that the map needs are fetched,
//! by ranged reads, and a restart skips the row groups before its position. [`embergrid_row_files::parquet`]
//! lists the types. A row that does not fit the map is a *dead letter*, which is stored for a later retry; a
//! file that is corrupt or lacks a required column is an error.
//!
//! A source that merges its files by event time first checks the order of each, and if necessary sorts it
//! into a temporary file.
//!
//! A page can be decoded only as a whole, so the source holds the present page and the dictionary of each
//! column beside its buffer.
//!
//! # Sink
//! A sink writes `00000000000000000001.parquet`, `00000000000000000002.parquet` and so on into a directory of
//! its own; a directory with the files of another sink, even a deleted one, is rejected. A file appears
//! atomically, is never empty, and closes at 128 MiB of rows or after `max_age`. Its columns are the key, the
//! map's columns, `__op` (`snapshot`, `insert`, `update` or `delete`), `__position` (null for the rows of a
//! snapshot) and `__cause` (`expired`, `evicted` or null). The changes of a row are in order, by file and
//! within each file.
//!
//! Each change is written exactly once. A file's footer holds the checkpoint from which the sink resumes
//! after its rows. A file is created only if its number is free, which fences a stale task: it cannot commit
//! after its successor has.
//!
//! Files may be moved or deleted once the cluster has recorded their number, which frees that number again. A
//! task therefore also checks before each file that its node still holds its lease, the time-limited right to
//! serve. A task that is paused between that check and the file's creation is fenced only while the
//! successor's file of that number is there.

mod retry;
mod row;
mod sort;
mod source;
mod spill;
mod target;

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use embergrid_row_files::parquet::{Footer, RandomAccess};
use embergrid_types::Result;
use tokio::runtime::Handle;

pub(crate) use self::{
    retry::retry_decoder,
    source::ParquetFile,
    target::{check_sink, open_target},
};
use crate::files::{Object, Store, blocking};

/// The column in which a sink writes the kind of a change.
const OP: &str = "__op";

/// A file of a store, for use on a blocking thread.
pub(crate) struct StoredObject {
    pub(crate) store: Store,
    pub(crate) object: Object,
    pub(crate) runtime: Handle,
}

impl RandomAccess for StoredObject {
    fn size(&self) -> u64 {
        self.object.size
    }

    fn read(&self, range: Range<u64>) -> Result<Bytes> {
        self.runtime.block_on(self.store.read(&self.object, range))
    }
}

async fn read_footer(store: &Store, object: &Object) -> Result<Footer> {
    let file = StoredObject { store: store.clone(), object: object.clone(), runtime: Handle::current() };
    blocking(move || Footer::read(Arc::new(file))).await
}
