//! Class labels.

use pyo3::prelude::*;

/// One spelling for all labels that name the same class: `True`, `1.0` and `1`.
#[pyfunction]
pub(crate) fn canonical_label(label: String) -> String {
    embergrid_base::types::canonical_label(&label).to_owned()
}
