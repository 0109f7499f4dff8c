//! The whole history of a map with an archive, batch by batch as the columns of a data frame.

use std::sync::Arc;

use embergrid_client::{Map, Rows};
use pyo3::prelude::*;
use tokio::sync::Mutex;

use crate::{
    map::table,
    runtime::{Call, ForkSafe},
};

/// The most rows in one batch.
const BATCH_ROWS: usize = 16_384;

/// A running query of an archive. Dropping it cancels the query.
#[pyclass(frozen)]
pub(crate) struct ArchivedRows {
    map: ForkSafe<Map>,
    rows: ForkSafe<Arc<Mutex<Rows>>>,
}

impl ArchivedRows {
    pub(crate) fn new(map: Map, rows: Rows) -> Self {
        ArchivedRows { map: ForkSafe::new(map), rows: ForkSafe::new(Arc::new(Mutex::new(rows))) }
    }
}

#[pymethods]
impl ArchivedRows {
    /// Gives the columns of the next batch; `None` after the last.
    fn next_columns(&self) -> Call {
        let map = self.map.clone();
        let rows = self.rows.clone();
        Call::new(async move {
            let mut rows = rows.lock().await;
            let mut batch = Vec::new();
            while batch.len() < BATCH_ROWS
                && let Some(row) = rows.next().await?
            {
                batch.push(row);
            }

            if batch.is_empty() { Ok(None) } else { table(&map.description(), &batch).map(Some) }
        })
    }
}
