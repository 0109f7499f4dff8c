//! A `SELECT` and its result for Python: batch by batch as the columns of a data frame or as dicts, or all at
//! once as dicts.

use std::sync::Arc;

use embergrid_client::{Column, Result, Scalar, SqlBatch};
use embergrid_types::shown_name;
use pyo3::{
    prelude::*,
    types::{PyDict, PyList, PyString},
};
use tokio::sync::Mutex;

use crate::{
    columns::OutputColumn,
    exception,
    parameters::Sql,
    runtime::{Call, ForkSafe},
    value::{PyKey, to_python},
};

#[pyclass(frozen)]
pub(crate) struct Statement(pub(crate) embergrid_client::Statement);

#[pymethods]
impl Statement {
    /// Each lookup is `(name, map, key)`: the node reads that row, and its columns become further parameters.
    #[new]
    fn new(sql: &Sql, lookups: Vec<(String, String, Bound<'_, PyAny>)>) -> PyResult<Self> {
        let mut statement = embergrid_client::Statement::from(sql.to_sdk());
        for (name, map, key) in lookups {
            let key = PyKey::read(&key)?
                .map_err(|error| exception(error.within(format_args!("lookup `{}`", shown_name(&name)))))?;
            statement = statement.lookup(name, map, key);
        }
        Ok(Statement(statement))
    }
}

/// A running query. Dropping it cancels the query.
#[pyclass(frozen)]
pub(crate) struct SqlRows {
    columns: Arc<[Column]>,
    #[pyo3(get)]
    models: Vec<String>,
    rows: ForkSafe<Arc<Mutex<embergrid_client::SqlRows>>>,
}

impl SqlRows {
    pub(crate) fn new(rows: embergrid_client::SqlRows) -> Self {
        let columns = rows.columns().into();
        let models = rows.models().to_vec();
        SqlRows { columns, models, rows: ForkSafe::new(Arc::new(Mutex::new(rows))) }
    }

    /// Gives the next batch in some form; `None` after the last.
    fn next<T>(&self, form: fn(Arc<[Column]>, SqlBatch) -> Result<T>) -> Call
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let columns = self.columns.clone();
        let rows = self.rows.clone();
        Call::new(async move {
            let batch = rows.lock().await.next_batch().await?;
            batch.map(|batch| form(columns, batch)).transpose()
        })
    }
}

#[pymethods]
impl SqlRows {
    /// The columns, without rows.
    fn columns(&self) -> Vec<OutputColumn> {
        transpose(&self.columns, &[])
    }

    fn next_columns(&self) -> Call {
        self.next(|columns, batch| Ok(transpose(&columns, &batch.values()?)))
    }

    fn next_dicts(&self) -> Call {
        self.next(|columns, batch| Ok(Dicts { columns, batches: vec![batch] }))
    }
}

/// Rows, which in Python are a list of dicts.
pub(crate) struct Dicts {
    columns: Arc<[Column]>,
    batches: Vec<SqlBatch>,
}

impl Dicts {
    pub(crate) async fn collect(mut rows: embergrid_client::SqlRows) -> Result<Self> {
        let mut batches = Vec::new();
        while let Some(batch) = rows.next_batch().await? {
            batches.push(batch);
        }
        Ok(Dicts { columns: rows.columns().into(), batches })
    }
}

impl<'py> IntoPyObject<'py> for Dicts {
    type Target = PyList;
    type Output = Bound<'py, PyList>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        let names = Vec::from_iter(self.columns.iter().map(|column| PyString::new(py, &column.name)));
        let dicts = PyList::empty(py);
        for batch in self.batches {
            for row in batch.values().map_err(exception)?.chunks(names.len()) {
                let dict = PyDict::new(py);
                for (name, value) in names.iter().zip(row) {
                    dict.set_item(name, to_python(py, *value)?)?;
                }
                dicts.append(dict)?;
            }
        }
        Ok(dicts)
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
