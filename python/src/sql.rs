//! The result of a `SELECT`, batch by batch.

use std::sync::Arc;

use embergrid_client::{Column, Scalar};
use pyo3::prelude::*;
use tokio::sync::Mutex;

use crate::{
    columns::OutputColumn,
    runtime::{Call, ForkSafe},
};

/// A running query. Dropping it cancels the query.
#[pyclass(frozen)]
pub(crate) struct SqlRows(ForkSafe<Arc<Mutex<embergrid_client::SqlRows>>>);

impl SqlRows {
    pub(crate) fn new(rows: embergrid_client::SqlRows) -> Self {
        SqlRows(ForkSafe::new(Arc::new(Mutex::new(rows))))
    }
}

#[pymethods]
impl SqlRows {
    /// Gives the columns of the next rows; `None` after the last.
    fn next_batch(&self) -> Call {
        let rows = self.0.clone();
        Call::new(async move {
            let mut rows = rows.lock().await;
            let Some(batch) = rows.next_batch().await? else { return Ok(None) };
            Ok(Some(transpose(rows.columns(), &batch.values()?)))
        })
    }
}

/// Splits values in row-major order into columns.
pub(crate) fn transpose(columns: &[Column], values: &[Scalar<'_>]) -> Vec<OutputColumn> {
    let values_of = |at| values.iter().skip(at).step_by(columns.len()).copied();
    columns
        .iter()
        .enumerate()
        .map(|(at, column)| OutputColumn::new(&column.name, column.kind, values_of(at)))
        .collect()
}
