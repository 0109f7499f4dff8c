//! `SELECT` over one map.

use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use tonic::Streaming;

use super::{Client, channel};
use crate::wire::{column, from_status, v1};
use embergrid_base::{
    row::{Column, Scalar, from_values, tuple},
    types::{Error, Result},
};

impl Client {
    /// Runs a `SELECT` or an `EXPLAIN`, and returns when its first rows are known. The result is no snapshot, but each row that
    /// exists throughout counts once. There is no time limit: dropping the future or the rows cancels the query.
    ///
    /// # Errors
    /// `invalid` if the statement is not supported, an expression fails on a row, or the query needs too much memory; `not_found`
    /// without the map; `denied` without `read` on it; `unavailable` if a partition is lost.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(client: embergrid_client::Client) -> embergrid_client::Result<()> {
    /// #[derive(serde::Deserialize)]
    /// struct Total {
    ///     country: String,
    ///     total: f64,
    /// }
    ///
    /// let rows = client.sql("SELECT country, sum(amount) AS total FROM payments GROUP BY country").await?;
    /// for Total { country, total } in rows.all().await? {
    ///     println!("{country}: {total}");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn sql(&self, statement: &str) -> Result<SqlRows> {
        self.open_sql(v1::SqlRequest { statement: statement.to_owned(), only_columns: false }).await
    }

    /// Checks a statement as [`sql`](Self::sql) does, and returns the columns of its result. It reads no rows.
    pub async fn sql_columns(&self, statement: &str) -> Result<Vec<Column>> {
        let rows =
            self.open_sql(v1::SqlRequest { statement: statement.to_owned(), only_columns: true }).await?;
        Ok(rows.columns.to_vec())
    }

    async fn open_sql(&self, request: v1::SqlRequest) -> Result<SqlRows> {
        let asked = self.call_idempotent(|channel| {
            let request = request.clone();
            async move { channel::grid(channel).sql(request).await }
        });
        let mut replies = asked.await?;
        let first = replies.message().await.map_err(from_status)?.filter(|first| !first.columns.is_empty());
        let first = first.ok_or_else(|| Error::internal("the node sent a result without columns"))?;
        let columns = first.columns.iter().map(column).collect::<Result<_>>()?;
        Ok(SqlRows {
            columns,
            first: Some(first.values).filter(|values| !values.is_empty()),
            replies: Ok(replies),
        })
    }
}

/// The rows of a `SELECT`, as they arrive. Read or drop them: a few large results that wait fill the connection's flow control
/// window, and hold up the client's other queries.
#[derive(Debug)]
pub struct SqlRows {
    columns: Arc<[Column]>,
    first: Option<Bytes>,
    /// An error stays, so that a failed result never looks complete.
    replies: Result<Streaming<v1::SqlReply>>,
}

impl SqlRows {
    /// The names and types of the columns. All are nullable.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// The next rows; `None` after the last.
    ///
    /// # Errors
    /// Those of [`Client::sql`], and `unavailable` if the node that was asked fails.
    pub async fn next_batch(&mut self) -> Result<Option<SqlBatch>> {
        let values = match self.first.take() {
            Some(first) => Some(first),
            None => {
                let reply = self
                    .replies
                    .as_mut()
                    .map_err(|error| error.clone())?
                    .message()
                    .await
                    .map_err(from_status);
                reply.inspect_err(|error| self.replies = Err(error.clone()))?.map(|reply| reply.values)
            }
        };
        Ok(values.map(|values| SqlBatch { columns: self.columns.clone(), values }))
    }

    /// Collects the remaining rows, as [`SqlBatch::decode`] reads them.
    pub async fn all<T: DeserializeOwned>(mut self) -> Result<Vec<T>> {
        let mut rows = Vec::new();
        while let Some(batch) = self.next_batch().await? {
            rows.extend(batch.decode()?);
        }
        Ok(rows)
    }
}

/// Consecutive rows of a result: at least one.
#[derive(Clone, Debug)]
pub struct SqlBatch {
    columns: Arc<[Column]>,
    values: Bytes,
}

impl SqlBatch {
    /// All values in row-major order: `rows * columns` of them.
    ///
    /// # Errors
    /// `internal` if the node's reply is malformed.
    pub fn values(&self) -> Result<Vec<Scalar<'_>>> {
        let values = tuple::values(&self.values)?;
        let is_whole = values.len().is_multiple_of(self.columns.len());
        is_whole.then_some(values).ok_or_else(|| Error::internal("the node sent a part of a row"))
    }

    /// Reads each row into a struct or a map, by the names of the columns.
    ///
    /// # Errors
    /// `invalid` if a field has no column, or another type.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<Vec<T>> {
        let names = || self.columns.iter().map(|column| column.name.as_str());
        self.values()?
            .chunks(self.columns.len())
            .map(|row| from_values(names().zip(row.iter().copied())))
            .collect()
    }
}
