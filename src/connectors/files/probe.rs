//! Files, for `tests/fuzz`.

use bytes::Bytes;

use super::records::Records;
use crate::decode::Probe;
use embergrid_base::types::{Key, Result};
use embergrid_core::partition::RecordOp;

impl Probe {
    /// Splits a file that arrives in chunks into records, and decodes them.
    pub fn file(&self, file: &[u8], chunk_bytes: usize) -> Result<Vec<Result<(Key, RecordOp)>>> {
        let (mut records, mut items) = (Records::new(&self.0)?, Vec::new());
        records.begin("file", 0, 0);
        for chunk in file.chunks(chunk_bytes) {
            records.fill(Bytes::copy_from_slice(chunk));
            while !records.needs_bytes() {
                items.extend(records.decode());
            }
        }
        Ok(items.into_iter().chain(records.finish()).map(|item| item.decoded.map(Self::parts)).collect())
    }
}
