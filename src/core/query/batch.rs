//! Consecutive rows of a query's result, encoded as they are sent between nodes and to the client.

use bytes::{Bytes, BytesMut};
use embergrid_base::row::{Column, Kind, Scalar, tuple};
use embergrid_types::{Error, Key, Result};
use serde::{Deserialize, Serialize};

/// Rows as [tuples](tuple), one after another. Nothing separates the rows, so a reader must know the number
/// of columns.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Batch {
    rows: u64,
    values: BytesMut,
}

impl Batch {
    /// Makes a whole result, its columns and its rows, from texts. `None` stands for null.
    pub(super) fn of_texts<'a, const N: usize>(
        names: [&str; N],
        rows: impl Iterator<Item = [Option<&'a str>; N]>,
    ) -> (Vec<Column>, Batch) {
        let mut batch = Batch::default();
        for texts in rows {
            let mut row = Vec::new();
            for text in texts {
                tuple::push(&mut row, text.map_or(Scalar::Null, Scalar::Str));
            }
            batch.push(&row);
        }

        let columns = names.map(|name| Column::new(name, Kind::Str).nullable());
        (columns.into(), batch)
    }

    /// The number of rows.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// The values of all rows.
    pub fn into_values(self) -> Bytes {
        self.values.freeze()
    }

    /// The keys in a batch of a subquery, which selects nothing else.
    ///
    /// # Errors
    /// `internal` if the batch is of another statement.
    pub fn keys(&self) -> Result<Vec<Key>> {
        let to_key = |value| match value {
            Scalar::Bytes(packed) => Ok(Key::from_packed(packed)?),
            _ => Err(Error::internal("a row of the subquery is no key")),
        };
        tuple::values(&self.values)?.into_iter().map(to_key).collect()
    }

    pub(super) fn bytes(&self) -> usize {
        self.values.len()
    }

    pub(super) fn push(&mut self, row: &[u8]) {
        self.rows += 1;
        self.values.extend_from_slice(row);
    }

    /// Removes up to `rows` rows from its start, each of which has `columns` values, and returns them.
    pub(super) fn split_to(&mut self, rows: u64, columns: usize) -> Result<Batch> {
        if rows >= self.rows {
            return Ok(std::mem::take(self));
        }

        // Values differ in length, so the end of those rows is found by reading them.
        let mut rest = &self.values[..];
        for _ in 0..rows * columns as u64 {
            tuple::take(&mut rest)?;
        }
        let length = self.values.len() - rest.len();

        self.rows -= rows;
        Ok(Batch { rows, values: self.values.split_to(length) })
    }
}
