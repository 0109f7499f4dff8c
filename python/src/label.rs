//! Exposes the grid's rules for the class labels of classifiers, so that Python names and picks classes as
//! the nodes do.

use pyo3::prelude::*;

/// One spelling for all labels that name the same class: `True`, `1.0` and `1`.
#[pyfunction]
pub(crate) fn canonical_label(label: String) -> String {
    embergrid_types::canonical_label(&label).to_owned()
}

/// The index of the positive one of two classes, for a score of this name; none if neither their labels nor
/// the name tell it.
#[pyfunction]
pub(crate) fn positive_class(labels: Vec<String>, score: String) -> Option<usize> {
    embergrid_types::positive_class(&labels, Some(&score))
}
