//! Software prefetch for a batch of reads or writes by key.
//!
//! Finding a row misses the CPU's cache several times: for the table, its shard, the slot, and the
//! bytes of the row. A CPU can wait for many addresses at once, but it does not look past the locks and
//! atomic counters between two operations. So a caller that has many operations first takes each of these
//! steps for all of them, and then executes them one by one on a warm cache (*group prefetching*: Chen,
//! Ailamaki, Gibbons and Mowry, 2004).
//!
//! A prefetch is only a hint. It never waits for a lock, and skipping one changes no result.

use embergrid_base::prefetch::{CACHE_LINE_BYTES, prefetch_range, prefetch_value};
use embergrid_types::MapId;
use smallvec::SmallVec;

use super::{KeyHash, Reader, Record, table::Table};

/// The best size of a batch: about as many cache misses as a CPU can have outstanding.
pub const PREFETCH_BATCH: usize = 16;
/// The most bytes of one record that are prefetched. Beyond them, the CPU's own prefetcher follows the reads.
const MAX_RECORD_BYTES: usize = 1_024;

/// A row that is about to be accessed, named by its table and the hash of its key.
#[derive(Clone, Copy)]
pub(crate) struct RowPrefetch<'a> {
    table: &'a Table,
    hash: KeyHash,
}

impl<'a> RowPrefetch<'a> {
    /// Names a row, and takes the first step for it: prefetches its table.
    #[inline]
    pub(super) fn new(table: &'a Table, hash: KeyHash) -> Self {
        prefetch_value(table);
        RowPrefetch { table, hash }
    }

    /// Prefetches the rows. A row whose shard is locked by the writer is skipped, which only makes its access
    /// slower.
    pub(crate) fn prefetch_all(rows: &[Self]) {
        for batch in rows.chunks(PREFETCH_BATCH) {
            // Load the shards, and only then lock them.
            for row in batch {
                if let Some(shard) = row.table.locate(row.hash) {
                    prefetch_value(shard);
                }
            }
            let mut guards = [const { None }; PREFETCH_BATCH];
            for (guard, row) in guards.iter_mut().zip(batch) {
                *guard = row.table.locate(row.hash).and_then(|shard| shard.try_read());
            }

            // Find the slots. The first row that matches the hash is very likely the right one, so keys are
            // not compared.
            let mut records = SmallVec::<_, PREFETCH_BATCH>::new();
            for (guard, row) in guards.iter().zip(batch) {
                if let Some(shard) = guard
                    && let Some((record, _)) = shard.get(row.hash.0, |_| true)
                {
                    records.push(record);
                }
            }

            // Load the beginning, the middle and the end of each record. That leaves gaps in a longer one,
            // such as the window state of an entity, which is read as a whole.
            Record::prefetch(&records);
            for record in &records {
                if record.size() > 3 * CACHE_LINE_BYTES {
                    prefetch_range(record.bytes().as_ptr(), record.size().min(MAX_RECORD_BYTES));
                }
            }
        }
    }
}

/// Prefetches rows that are about to be read. Each is named by its partition's reader, its map and its packed
/// key.
pub fn prefetch(rows: &[(&Reader, MapId, &[u8])]) {
    for batch in rows.chunks(PREFETCH_BATCH) {
        // Two rows may be in the same partition, so waiting for a lock here could deadlock with a writer.
        let guards: SmallVec<_, PREFETCH_BATCH> =
            batch.iter().map(|(reader, ..)| reader.shared.tables.try_read()).collect();

        let targets: SmallVec<_, PREFETCH_BATCH> = batch
            .iter()
            .zip(&guards)
            .filter_map(|((reader, map, key), tables)| {
                let table = tables.as_ref()?.get(map)?;
                Some(RowPrefetch::new(table, reader.shared.seed.hash(key)))
            })
            .collect();
        RowPrefetch::prefetch_all(&targets);
    }
}
