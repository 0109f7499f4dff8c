//! The entry point through which `tests/fuzz` runs the framing and decoding of text files.

use bytes::Bytes;
use embergrid_core::partition::RecordOp;
use embergrid_types::{Key, Result};

use super::records::{Records, TextFormat};
use crate::{decode::Probe, source::Item};

impl Probe {
    /// Splits a file that arrives in chunks into records, and decodes them. A bad header is the only record.
    pub fn file(&self, file: &[u8], chunk_bytes: usize) -> Result<Vec<Result<(Key, RecordOp)>>> {
        let records = Records::new(&TextFormat::new(&self.0)?, "file", 0);
        match decode(records, file, chunk_bytes) {
            Ok(items) => Ok(items.into_iter().map(|item| item.decoded.and_then(Self::parts)).collect()),
            Err(error) => Ok(vec![Err(error)]),
        }
    }
}

fn decode(mut records: Records, file: &[u8], chunk_bytes: usize) -> Result<Vec<Item>> {
    let mut items = Vec::new();
    for chunk in file.chunks(chunk_bytes) {
        records.fill(Bytes::copy_from_slice(chunk));
        while !records.needs_bytes() {
            items.extend(records.decode()?);
        }
    }
    items.extend(records.finish()?);
    Ok(items)
}
