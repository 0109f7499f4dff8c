//! Consecutive rows of a result.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use embergrid_base::{row::tuple, types::Result};

/// Rows as [tuples](tuple), one after another.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Batch {
    rows: u64,
    values: BytesMut,
}

impl Batch {
    /// The number of rows.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// The values of all rows.
    pub fn into_values(self) -> Bytes {
        self.values.freeze()
    }

    pub(super) fn bytes(&self) -> usize {
        self.values.len()
    }

    pub(super) fn push(&mut self, row: &[u8]) {
        self.rows += 1;
        self.values.extend_from_slice(row);
    }

    /// Keeps at most `rows` rows, each of which has `columns` values.
    pub(super) fn truncate(&mut self, rows: u64, columns: usize) -> Result<()> {
        if rows < self.rows {
            let mut rest = &self.values[..];
            (0..rows * columns as u64).try_for_each(|_| tuple::take(&mut rest).map(drop))?;
            let length = self.values.len() - rest.len();
            self.values.truncate(length);
            self.rows = rows;
        }
        Ok(())
    }
}
