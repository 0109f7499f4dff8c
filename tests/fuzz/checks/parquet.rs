//! Parquet files, as sources and `map load` read them.

use std::{ops::Range, sync::Arc};

use embergrid_row_files::parquet::{Footer, RandomAccess};
use embergrid_types::Result;
use prost::bytes::Bytes;

/// A small file may be valid and have billions of rows, or thousands of columns.
const MAX_BATCHES: usize = 4;
const MAX_FIELDS: usize = 32;

struct File(Bytes);

impl RandomAccess for File {
    fn size(&self) -> u64 {
        self.0.len() as u64
    }

    /// Panics outside the file.
    fn read(&self, range: Range<u64>) -> Result<Bytes> {
        Ok(self.0.slice(range.start as usize..range.end as usize))
    }
}

/// Reads the bytes as a file, each column by itself so that a bad one hides no other. Returns the number of
/// readable values.
pub fn read(bytes: &[u8]) -> usize {
    let file = Arc::new(File(Bytes::copy_from_slice(bytes)));
    let fields = Footer::read(file.clone()).map_or(0, |footer| footer.names().count());
    (0..fields.min(MAX_FIELDS)).filter_map(|field| read_column(file.clone(), field).ok()).sum()
}

fn read_column(file: Arc<File>, field: usize) -> Result<usize> {
    let mut reader = Footer::read(file)?.select([field])?;
    let mut values = 0;
    for _ in 0..MAX_BATCHES {
        let Some(batch) = reader.next_batch()? else { break };
        values += batch.rows().filter(|row| batch.value(field, *row).is_ok()).count();
    }
    Ok(values)
}
