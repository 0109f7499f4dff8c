//! Software prefetch for a batch of lookups.
//!
//! A lookup waits for memory several times: for the table, its shard, the slot, the bytes of the row. A CPU
//! can wait for many addresses at once, but it does not look past the locks and atomic counters between two
//! operations. So a caller that has many operations takes each of these steps for all of them (*group
//! prefetching*: Chen, Ailamaki, Gibbons and Mowry, 2004).

use embergrid_types::MapId;
use smallvec::SmallVec;

use super::{KeyHash, Reader, Record, table::Table};

/// The best size of a batch: about as many cache misses as a CPU can have outstanding.
pub const PREFETCH_BATCH: usize = 16;
const CACHE_LINE_BYTES: usize = 64;
/// Beyond this, the CPU's own prefetcher follows a record.
const MAX_RECORD_BYTES: usize = 1_024;

/// Asks the CPU to load a value into its cache, and does not wait for that.
#[inline(always)]
pub(crate) fn prefetch_value<T>(value: &T) {
    prefetch_range(std::ptr::from_ref(value).cast(), size_of::<T>());
}

/// Asks the CPU to load a range of memory, which need not be valid. Stable Rust has that instruction only for
/// x86.
#[inline(always)]
pub(crate) fn prefetch_range(start: *const u8, bytes: usize) {
    for line in 0..bytes.div_ceil(CACHE_LINE_BYTES) + 1 {
        let _address = start.wrapping_add(bytes.saturating_sub(1).min(line * CACHE_LINE_BYTES));
        #[cfg(target_arch = "x86_64")]
        // SAFETY: every x86-64 has SSE, and a prefetch has no effect that a program can observe, whatever its
        // address.
        #[allow(unsafe_code)]
        unsafe {
            std::arch::x86_64::_mm_prefetch(_address.cast(), std::arch::x86_64::_MM_HINT_T0);
        }
    }
}

/// A row that is about to be looked up.
#[derive(Clone, Copy)]
pub(crate) struct RowPrefetch<'a> {
    table: &'a Table,
    hash: KeyHash,
}

impl<'a> RowPrefetch<'a> {
    #[inline]
    pub(super) fn new(table: &'a Table, hash: KeyHash) -> Self {
        prefetch_value(table);
        RowPrefetch { table, hash }
    }

    /// Prefetches the rows. Those whose shards are locked by a writer are skipped: that costs time and
    /// nothing else.
    pub(crate) fn prefetch_all(rows: &[Self]) {
        for batch in rows.chunks(PREFETCH_BATCH) {
            batch.iter().filter_map(|row| row.table.locate(row.hash)).for_each(prefetch_value);
            let mut locked = [const { None }; PREFETCH_BATCH];
            for (locked, row) in locked.iter_mut().zip(batch) {
                *locked = row.table.locate(row.hash).and_then(|shard| shard.try_read());
            }
            let mut records = SmallVec::<[_; PREFETCH_BATCH]>::new();
            for (shard, row) in locked.iter().zip(batch) {
                // The first row with the hash is very likely the right one, so keys are not compared.
                if let Some((record, _)) = shard.as_ref().and_then(|shard| shard.get(row.hash.0, |_| true)) {
                    records.push(record);
                }
            }
            Record::prefetch(&records);
            // A window state is read as a whole.
            for record in records.iter().filter(|record| record.size() > 3 * CACHE_LINE_BYTES) {
                prefetch_range(record.bytes().as_ptr(), record.size().min(MAX_RECORD_BYTES));
            }
        }
    }
}

/// Prefetches rows that are about to be read.
pub fn prefetch(rows: &[(&Reader, MapId, &[u8])]) {
    for rows in rows.chunks(PREFETCH_BATCH) {
        // Recursive, because two rows may be of one partition.
        let tables: SmallVec<[_; PREFETCH_BATCH]> =
            rows.iter().map(|(reader, ..)| reader.shared.tables.try_read_recursive()).collect();
        let rows = rows.iter().zip(&tables).filter_map(|((reader, map, key), tables)| {
            Some(RowPrefetch::new(tables.as_ref()?.get(map)?, reader.shared.seed.hash(key)))
        });
        RowPrefetch::prefetch_all(&rows.collect::<SmallVec<[_; PREFETCH_BATCH]>>());
    }
}
