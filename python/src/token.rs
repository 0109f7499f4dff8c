//! An access token that a Python function supplies. The SDK reads its token on threads that must not call
//! Python. So `embergrid/_tokens.py` polls the function and stores the token here, where the SDK finds it.

use std::sync::Arc;

use embergrid_client::{AccessToken, Error, TokenSource};
use parking_lot::Mutex;
use pyo3::prelude::*;

use crate::exception;

#[pyclass(frozen)]
pub(crate) struct SuppliedToken(Arc<Mutex<AccessToken>>);

#[pymethods]
impl SuppliedToken {
    #[new]
    fn new(token: &str) -> PyResult<Self> {
        Ok(SuppliedToken(Arc::new(Mutex::new(parse(token)?))))
    }

    fn set(&self, token: &str) -> PyResult<()> {
        *self.0.lock() = parse(token)?;
        Ok(())
    }

    /// Whether a client still reads it.
    fn is_used(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

impl SuppliedToken {
    pub(crate) fn source(&self) -> TokenSource {
        let token = self.0.clone();
        TokenSource::Supplier(Arc::new(move || token.lock().clone()))
    }
}

fn parse(token: &str) -> PyResult<AccessToken> {
    token.trim().parse().map_err(|error: Error| exception(error.within("the token supplier")))
}
