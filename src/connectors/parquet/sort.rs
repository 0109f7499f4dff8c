//! Sorts the rows of a Parquet file by event time and key, as `map load` does.
//!
//! Rolling features, the aggregates over the earlier events of an entity such as a card, depend on the order
//! of events. So a source connector that merges its files by time sorts each file that is out of order. It is
//! an external merge sort: [`EventSorter`] writes sorted *runs* to temporary files and merges them. The
//! result is a [`Spill`], a temporary file from which the source then reads the rows.

use std::io;

use embergrid_base::row::{EventOrder, SortKey};
use embergrid_row_files::{
    EventSorter, OrderCheck,
    parquet::{Batch, Footer, Reader},
};
use embergrid_types::{Error, Key, Result};
use tokio_util::sync::CancellationToken;

use super::{
    row::RowDecoder,
    spill::{Spill, SpillWriter, pack},
};
use crate::{definition::SourceDefinition, files::Scratch};

/// The memory for the rows of one run, in bytes. Two runs are in memory at a time.
const RUN_BYTES: usize = 32 << 20;
/// The most memory for the merge of the runs, which holds one row of each.
const MERGE_BYTES: u64 = 256 << 20;
/// The bytes that a run adds to each row and its key.
const ROW_OVERHEAD_BYTES: usize = 40;

/// The sort of one source's files. Its methods block.
pub(super) struct Sort {
    order: EventOrder,
    /// The index of the map's column of event times.
    time: usize,
    /// Whether the map also has windows over other entities, so that the order between entities matters too.
    spans_entities: bool,
    scratch: Scratch,
    cancelled: CancellationToken,
}

impl Sort {
    /// Returns `None` if the map has no event time.
    pub(super) fn of(source: &SourceDefinition, cancelled: CancellationToken) -> Option<Self> {
        let map = &source.map.map;
        let time = map.time_column()?;
        Some(Sort {
            order: EventOrder::new(map.schema()?, time),
            time,
            spans_entities: map.enrichment.windows().next().is_some(),
            scratch: Scratch::new(&source.options),
            cancelled,
        })
    }

    /// Whether the file is out of order. Only the columns of the key, its affinity (the entity) and the time
    /// are read.
    pub(super) fn is_needed(&self, footer: &Footer, decoder: &RowDecoder) -> Result<bool> {
        let mut reader = footer.select(decoder.sort_fields(self.time))?;
        let mut check = OrderCheck::new(self.order.clone(), self.spans_entities);
        while let Some(batch) = self.next_batch(&mut reader)? {
            let mut keys = batch.rows().filter_map(|index| decoder.row(&batch, index).sort_key(self.time));
            if !keys.all(|key| check.follows(key)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Sorts the file. Rows without a key or a time come first. Fails with `overloaded` if the disk lacks the
    /// space.
    ///
    /// The rows that the source's `where` drops are sorted too. A row's rank is its offset, which must stay
    /// the same if `where` is changed while the file is partly read.
    pub(super) fn run(&self, footer: &Footer, decoder: &RowDecoder) -> Result<Spill> {
        let mut reader = footer.select(decoder.fields())?;
        let mut sorter = EventSorter::new(RUN_BYTES, &self.scratch.0);
        let capacity = self.scratch.capacity().map_err(|error| self.failed(error))?;

        let mut total_bytes = 0;
        let mut largest_row_bytes = 0;
        while let Some(batch) = self.next_batch(&mut reader)? {
            for row in batch.rows().map(|index| decoder.row(&batch, index)) {
                let least_key = || SortKey { time_us: i64::MIN, key: Key::from(i64::MIN) };
                let key = row.sort_key(self.time).unwrap_or_else(least_key);
                let packed = pack(row.values());

                // The rows must fit on the disk, and one row of each run in memory.
                let row_bytes = (ROW_OVERHEAD_BYTES + key.key.packed().len() + packed.len()) as u64;
                total_bytes += row_bytes;
                largest_row_bytes = row_bytes.max(largest_row_bytes);
                let runs = total_bytes / RUN_BYTES as u64;
                if total_bytes > capacity || runs * largest_row_bytes > MERGE_BYTES {
                    return Err(self.failed(format_args!(
                        "there is space for only {} MiB of its rows",
                        total_bytes >> 20
                    )));
                }

                let is_written = matches!(row.decode(), Ok(Some(_)));
                sorter.push(key, row.number, packed, is_written).map_err(|error| self.failed(error))?;
            }
        }

        self.write(sorter).map_err(|error| self.failed(error))
    }

    /// Merges the runs into a spill.
    fn write(&self, sorter: EventSorter) -> io::Result<Spill> {
        let mut spill = SpillWriter::new(0, &self.scratch);
        for row in sorter.finish()? {
            let (number, packed) = row?;
            spill.push(number, &packed)?;
        }
        spill.finish()
    }

    fn next_batch(&self, reader: &mut Reader) -> Result<Option<Batch>> {
        if self.cancelled.is_cancelled() {
            return Err(Error::unavailable("the source has stopped"));
        }
        reader.next_batch()
    }

    fn failed(&self, why: impl std::fmt::Display) -> Error {
        Error::overloaded(format!(
            "the file is not in the order of its events, and cannot be sorted in {}: {why}",
            self.scratch.0.display()
        ))
        .hint("free some space there, write the file ordered by time and key, or use `embergrid map load`")
    }
}
