//! Errors for unknown names.

use embergrid_base::types::{Error, nearest, shown_name};

/// The error that there is no `what` of this name, with the nearest known name.
pub(super) fn missing<'a>(what: &str, name: &str, known: impl IntoIterator<Item = &'a String>) -> Error {
    let error = Error::not_found(format!("there is no {what} `{}`", shown_name(name)));
    match nearest(name, known.into_iter().map(String::as_str)) {
        Some(near) => error.hint(format!("did you mean `{near}`?")),
        None => error,
    }
}
