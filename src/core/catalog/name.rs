//! Errors about unknown names, and which names they may disclose to a user.
//!
//! A command is applied without knowing who has sent it, so the catalog's errors suggest no map, model or binding. The server
//! passes each error through [`Catalog::disclose`], which knows the user.

use super::{Action, Catalog, User, kind_named};
use embergrid_base::types::{Class, Error, nearest, shown_name};

/// The error for an unknown `what` of this name.
pub(super) fn unknown(what: &str, name: &str) -> Error {
    Error::not_found(format!("there is no {what} `{}`", shown_name(name)))
}

/// As `unknown`, and suggests the nearest name. Only for names that every recipient of the error may see.
pub(super) fn missing<'a>(what: &str, name: &str, known: impl IntoIterator<Item = &'a String>) -> Error {
    suggest(unknown(what, name), name, known.into_iter().map(String::as_str))
}

fn suggest<'a>(error: Error, name: &str, known: impl Iterator<Item = &'a str>) -> Error {
    match nearest(name, known) {
        Some(near) => error.hint(format!("did you mean `{near}`?")),
        None => error,
    }
}

/// The arguments of the [`unknown`] that has made an error.
fn parse_unknown(error: &Error) -> Option<(&str, &str)> {
    let (_, rest) = error.message.rsplit_once("there is no ").filter(|_| error.class == Class::NotFound)?;
    rest.strip_suffix('`')?.split_once(" `")
}

impl Catalog {
    /// An error as a user gets it: with the nearest name that the user may list, and without the details of a binding that the
    /// user may not. Without a user, everything may be listed.
    pub fn disclose(&self, error: Error, user: Option<&User>) -> Error {
        let may = |action: Action<'_>| user.is_none_or(|user| user.may(action));
        // A new version of a model is tried with every binding that follows its alias.
        let about = error.message.strip_prefix("binding `").and_then(|rest| rest.split_once("`: "));
        let binding = about.and_then(|(name, _)| self.stored.bindings.get(name));
        if binding.is_some_and(|binding| !may(Action::Describe(&binding.spec.map))) {
            return Error::new(error.class, "this does not fit a binding of a map that the user may not see")
                .hint("a user with a grant for that map is told why");
        }
        let Some((what, name)) = parse_unknown(&error) else { return error };
        let Ok(kind) = kind_named(what) else { return error };
        let visible = kind.names(self).into_iter().filter(|name| may(kind.to_see(self, name).action()));
        suggest(error.clone(), name, visible)
    }
}
