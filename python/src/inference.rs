//! Infers column types from a sample of a data frame. The rules are those of [`Observed`], which Python calls
//! through these functions instead of repeating them.

use embergrid_base::row::{Kind, Observed};
use pyo3::prelude::*;

use crate::{columns::in_column, exception};

/// The type of the column `name`, whose values have the types `kinds`; `None` if there are none.
#[pyfunction]
pub(crate) fn column_kind(name: String, kinds: Vec<String>) -> PyResult<Option<String>> {
    match observe(&kinds).and_then(|observed| observed.kind()) {
        Ok(kind) => Ok(kind.map(String::from)),
        Err(error) => Err(exception(in_column(error, &name).hint("give it one type, with `astype`"))),
    }
}

/// The type of the column `name` of lists, whose elements have the types `kinds`; `None` if there are none.
/// `length` is that of the lists, if they all have the same.
#[pyfunction]
pub(crate) fn array_kind(name: String, kinds: Vec<String>, length: Option<u32>) -> PyResult<Option<String>> {
    match observe(&kinds).and_then(|elements| elements.array_kind(length)) {
        Ok(kind) => Ok(kind.map(String::from)),
        Err(error) => Err(exception(in_column(error, &name))),
    }
}

/// The type of a column whose values have the types `kinds`, and that a model reads as the type `input`. If
/// the column has integers, `integers` must include the one of the largest magnitude.
#[pyfunction]
pub(crate) fn feature_kind(kinds: Vec<String>, integers: Vec<i64>, input: String) -> PyResult<String> {
    let mut observed = observe(&kinds).map_err(exception)?;
    for integer in integers {
        observed.add_integer(integer);
    }
    let input = input.parse::<Kind>().map_err(exception)?;
    observed.feature_kind(input).map(String::from).map_err(exception)
}

fn observe(kinds: &[String]) -> embergrid_client::Result<Observed> {
    let mut observed = Observed::default();
    for kind in kinds {
        observed.add(kind.parse::<Kind>()?);
    }
    Ok(observed)
}
