//! The progress of a long call. The call updates it, and a Python thread reads and draws it.

use std::sync::Arc;

use parking_lot::Mutex;
use pyo3::prelude::*;

/// The state of a call, shared between its future and Python.
#[pyclass(frozen)]
#[derive(Default)]
pub(crate) struct Progress(Arc<Mutex<Option<Step>>>);

/// The step that a call is at. In Python it is a dict.
#[derive(Clone, IntoPyObject)]
pub(crate) struct Step {
    /// The id of the job that the call waits for, if any.
    pub(crate) job: Option<u32>,
    /// The rows that are finished, and all rows. A job has them only for a caller who may read its map.
    pub(crate) done: Option<u64>,
    pub(crate) total: Option<u64>,
}

#[pymethods]
impl Progress {
    #[new]
    fn new() -> Self {
        Progress::default()
    }

    /// `None` until the call has reported a step.
    fn step(&self) -> Option<Step> {
        self.0.lock().clone()
    }
}

impl Progress {
    /// Another handle to the same state.
    pub(crate) fn share(&self) -> Self {
        Progress(self.0.clone())
    }

    pub(crate) fn report(&self, step: Step) {
        *self.0.lock() = Some(step);
    }
}
