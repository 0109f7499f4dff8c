//! Reads the rows of one Parquet file as the records of a source.
//!
//! Usually the rows come straight from the file, in its order. Two cases go through a *spill*, a temporary
//! file of rows:
//!
//! - A source that merges its files by event time needs each file in that order. A file that is out of order
//!   is sorted into a spill first.
//! - In a merge of many files, their decoded pages would take too much memory. A *released* file drops its
//!   pages, and reads the next rows ahead into a spill.
//!
//! [`Rows`] is the state machine for this. Each partition remembers the last offset that it has applied, its
//! *watermark*, and skips the rows up to there. So a partly read file must always go on in the order in which
//! it was begun.

use std::{io, sync::Arc};

use bytes::Bytes;
use embergrid_row_files::parquet::{Batch, Footer, Reader};
use embergrid_types::{Error, Offset, Result};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    blocking, read_footer,
    row::{Row, RowDecoder},
    sort::Sort,
    spill::{Spill, SpillWriter, pack, unpack},
};
use crate::{
    definition::SourceDefinition,
    files::{Object, Scratch, Store},
    source::{Context, Item},
};

/// The limit for the bytes of the records that are decoded at once. The records of a batch may be far larger
/// than its pages, because a dictionary stores a repeated value only once.
const STEP_BYTES: usize = 1 << 20;
/// The most records that are decoded at once.
const STEP_RECORDS: usize = 512;
/// The bytes of the rows that a released file reads ahead.
const READ_AHEAD_BYTES: u64 = 16 << 20;

/// Sorted rows that are not needed yet are kept only while the disk has space to sort this many further
/// bytes.
const SPARE_BYTES: u64 = 4 << 30;

/// The rows of one Parquet file, as records of a source.
///
/// The offset of a row is its number, from 1. If the file had to be sorted, it is the row's rank in the
/// sorted order, with a digest of that order as its minor part. So the watermarks tell in which order the
/// file was begun, and it goes on in the same one.
pub(crate) struct ParquetFile {
    shared: Arc<Shared>,
    /// The file and its id, from which the retry of a dead letter (a row that could not be written) reads the
    /// row again.
    file: Arc<(Object, String)>,
    /// The offset of the last row that was returned or skipped.
    offset: Offset,
    /// Whether the source merges its files by event time.
    merges: bool,
    shows_records: bool,
    /// Ends a sort that nothing waits for.
    _cancel: DropGuard,
}

/// The state that a blocking thread works on.
struct Shared {
    footer: Footer,
    decoder: RowDecoder,
    sort: Option<Sort>,
    scratch: Scratch,
    rows: Mutex<Rows>,
}

/// The place from which the next rows come.
enum Rows {
    /// No row was read yet. The file's order has to be checked, and the file sorted if necessary.
    Unchecked,
    /// The file was begun in the sorted order with this digest, and has to be sorted again.
    ToSort(u64),
    /// In the order of the file, with the batch that was read last.
    Stored(Reader, Option<Batch>),
    /// In the order of the file, without its pages.
    Released,
    /// All rows of a sorted file, or the next ones of a released one.
    Spilled(Spill),
}

impl ParquetFile {
    /// Opens a file by reading its footer. The `@id` of a row is `{id}:{number}`. Rows come in the order of
    /// the file, unless it is [resumed](Self::resume).
    ///
    /// Fails with `invalid` if the file is not Parquet or lacks a required field. Other errors are the
    /// store's.
    pub(crate) async fn open(
        source: &SourceDefinition,
        store: &Store,
        object: &Object,
        id: &str,
    ) -> Result<Self> {
        let mut footer = read_footer(store, object).await?;
        let decoder = RowDecoder::new(source, &mut footer, &object.path, id)?;
        let rows = Rows::Stored(footer.select(decoder.fields())?, None);

        let cancel = CancellationToken::new();
        let shared = Arc::new(Shared {
            footer,
            decoder,
            sort: Sort::of(source, cancel.clone()),
            scratch: Scratch::new(&source.options),
            rows: rows.into(),
        });
        Ok(ParquetFile {
            shared,
            file: Arc::new((object.clone(), id.to_owned())),
            offset: Offset::ZERO,
            merges: source.merges(),
            shows_records: false,
            _cancel: cancel.drop_guard(),
        })
    }

    pub(crate) fn rows(&self) -> u64 {
        self.shared.footer.rows()
    }

    /// Whether the file's rows are the changes that a sink has written.
    pub(crate) fn is_change_log(&self) -> bool {
        self.shared.decoder.is_change_log()
    }

    /// The offset up to which the file is read.
    pub(crate) fn offset(&self) -> Offset {
        self.offset
    }

    /// Makes every item carry its row as JSON, for a dry run. Otherwise only rows with an error do.
    pub(crate) fn show_records(&mut self) {
        self.shows_records = true;
    }

    /// Goes on after the row with this offset.
    pub(crate) fn seek(&mut self, offset: Offset) {
        self.offset = offset;
    }

    /// Makes a newly opened file go on after `start`, the least watermark. The greatest one, `furthest`,
    /// tells the order in which the file was begun.
    pub(crate) fn resume(&mut self, start: Offset, furthest: Offset) {
        self.offset = start;
        match furthest {
            Offset::ZERO if self.merges => *self.shared.rows.lock() = Rows::Unchecked,
            // The file goes on in its own order.
            Offset { minor: 0, .. } => {}
            Offset { minor: digest, .. } => *self.shared.rows.lock() = Rows::ToSort(digest),
        }
    }

    /// Whether the reader holds sorted rows for which the disk has ample space. Opening it again would repeat
    /// the sort.
    pub(crate) fn is_worth_keeping(&self) -> bool {
        // Only the offsets of sorted rows have a minor part.
        self.offset.minor != 0 && self.shared.scratch.capacity().is_ok_and(|bytes| bytes >= SPARE_BYTES)
    }

    /// Frees the file's pages for good, in a merge of many files. Further rows are read ahead into a
    /// temporary file.
    pub(crate) fn release(&mut self) {
        if let Some(rows @ Rows::Stored(..)) = self.shared.rows.try_lock().as_deref_mut() {
            *rows = Rows::Released;
        }
    }

    /// Returns the next rows, or `None` at the end. It is cancel-safe.
    ///
    /// Fails like [`open`](Self::open), and also with `overloaded` if there is no space to sort, and with
    /// `invalid` if the file's sorted order has changed.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Item>>> {
        let shared = self.shared.clone();
        let position = self.offset.major;
        if position >= self.rows() {
            return Ok(None);
        }

        let mut step =
            Step { items: Vec::new(), file: self.file.clone(), bytes: 0, shows_records: self.shows_records };
        let items = blocking(move || {
            shared.read(position, &mut step)?;
            Ok(step.items)
        })
        .await?;

        if let Some(last) = items.last() {
            self.offset = last.offset;
        }
        Ok(Some(items))
    }
}

impl Shared {
    /// Fills `step` with the rows after the first `position` ones. The state advances until it can supply
    /// them.
    fn read(&self, position: u64, step: &mut Step) -> Result<()> {
        let rows = &mut *self.rows.lock();
        loop {
            *rows = match rows {
                Rows::Unchecked => self.choose_order()?,
                Rows::ToSort(digest) => self.sort_again(*digest)?,
                Rows::Stored(reader, batch) => return self.read_stored(reader, batch, position, step),
                Rows::Spilled(spill) if spill.ranks.contains(&position) => {
                    return self.read_spilled(spill, position, step).map_err(Scratch::failed);
                }
                Rows::Spilled(_) | Rows::Released => self.read_ahead(position)?,
            };
        }
    }

    fn choose_order(&self) -> Result<Rows> {
        let Shared { footer, decoder, sort, .. } = self;
        match sort {
            Some(sort) if sort.is_needed(footer, decoder)? => sort.run(footer, decoder).map(Rows::Spilled),
            _ => Ok(Rows::Stored(footer.select(decoder.fields())?, None)),
        }
    }

    /// Repeats the sort of a partly read file, and checks that it gives the same order as before.
    fn sort_again(&self, digest: u64) -> Result<Rows> {
        if let Some(sort) = &self.sort {
            let spill = sort.run(&self.footer, &self.decoder)?;
            if spill.digest == digest {
                return Ok(Rows::Spilled(spill));
            }
        }
        Err(Error::invalid(
            "the file is partly read, and the source's new `columns` or `where` would sort it \
             differently",
        )
        .hint("apply the earlier ones until the file is read, or reset the source"))
    }

    /// Copies the next rows of a released file into a spill.
    ///
    /// A reader decodes a row group from its start, so opening a new one for each batch would take quadratic
    /// time. That remains the fallback on a full disk.
    fn read_ahead(&self, position: u64) -> Result<Rows> {
        let mut reader = self.footer.select(self.decoder.fields())?;
        if !self.scratch.capacity().is_ok_and(|capacity| capacity >= READ_AHEAD_BYTES) {
            return Ok(Rows::Stored(reader, None));
        }

        reader.seek(position);
        let mut spill = SpillWriter::new(position, &self.scratch);
        let mut bytes = 0;
        'rows: while let Some(batch) = reader.next_batch()? {
            for row in batch.rows().map(|index| self.decoder.row(&batch, index)) {
                let packed = pack(row.values());
                spill.push(row.number, &packed).map_err(Scratch::failed)?;
                bytes += (size_of::<u64>() + packed.len()) as u64;
                if bytes >= READ_AHEAD_BYTES {
                    break 'rows;
                }
            }
        }
        spill.finish().map(Rows::Spilled).map_err(Scratch::failed)
    }

    fn read_stored(
        &self,
        reader: &mut Reader,
        batch: &mut Option<Batch>,
        position: u64,
        step: &mut Step,
    ) -> Result<()> {
        batch.take_if(|batch| !batch.rows().contains(&position));
        if batch.is_none() {
            reader.seek(position);
            *batch = reader.next_batch()?;
        }
        let Some(batch) = batch else { return Ok(()) };

        for index in position..batch.rows().end {
            if !step.push(Offset::new(index + 1), &self.decoder.row(batch, index)) {
                break;
            }
        }
        Ok(())
    }

    fn read_spilled(&self, spill: &mut Spill, position: u64, step: &mut Step) -> io::Result<()> {
        let mut packed = Vec::new();
        for rank in position..spill.ranks.end {
            let number = spill.read(rank, &mut packed)?;
            let offset = Offset { major: rank + 1, minor: spill.digest };
            if !step.push(offset, &self.decoder.restored(number, unpack(&packed)?)) {
                break;
            }
        }
        Ok(())
    }
}

/// The records that one call of [`ParquetFile::next`] collects.
struct Step {
    file: Arc<(Object, String)>,
    items: Vec<Item>,
    bytes: usize,
    shows_records: bool,
}

impl Step {
    /// Decodes a row. Returns whether more rows fit.
    fn push(&mut self, offset: Offset, row: &Row<'_>) -> bool {
        let decoded = row.decode();
        let payload = if decoded.is_err() || self.shows_records { row.to_json() } else { Bytes::new() };
        self.bytes += payload.len();
        if let Ok(Some(write)) = &decoded {
            self.bytes += write.op.size();
        }

        let context = Context::Parquet { file: self.file.clone(), number: row.number };
        self.items.push(Item { offset, decoded, payload, context });
        self.bytes < STEP_BYTES && self.items.len() < STEP_RECORDS
    }
}
