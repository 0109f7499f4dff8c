//! Errors about unknown names, and which names they may disclose to a user.
//!
//! A command is applied without knowing who has sent it, so the catalog's errors suggest no map, model or binding. The server
//! passes each error through [`Catalog::disclose`], which knows the user.

use super::{Action, Catalog, User, change::listing, kind_named};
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

/// The model, and the version if it is only one, whose removal an error refuses because of a binding.
fn parse_bound(error: &Error) -> Option<(&str, Option<u32>)> {
    let (before, model) = error.message.strip_suffix("` is named by a binding")?.split_once("the model `")?;
    Some((model, before.strip_prefix("version ").and_then(|rest| rest.strip_suffix(" of ")?.parse().ok())))
}

impl Catalog {
    /// Names the bindings that keep a model or a version from being removed, as far as the user may see them.
    fn name_bindings(&self, error: &Error, may: &dyn Fn(Action<'_>) -> bool) -> Option<String> {
        let (model, version) = parse_bound(error)?;
        let bindings = self.bindings().filter(|binding| {
            binding.spec.model.name == model
                && version.is_none_or(|version| version == binding.model_version)
                && may(Action::Describe(&binding.spec.map))
        });
        Some(listing(bindings.map(|binding| binding.name.as_str()))).filter(|names| !names.is_empty())
    }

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
        if let Some(names) = self.name_bindings(&error, &may) {
            return error.hint(format!("change or delete {names} first: `embergrid binding delete NAME`"));
        }
        let Some((what, name)) = parse_unknown(&error) else { return error };
        // The nearest name would be that of the model, whose deletion removes all its versions.
        if what == "model" && name.contains('@') {
            return error
                .hint("a model's name has no `@`; to remove one version, use `embergrid model remove`");
        }
        let Ok(kind) = kind_named(what) else { return error };
        let visible = kind.names(self).into_iter().filter(|name| may(kind.to_see(self, name).action()));
        suggest(error.clone(), name, visible)
    }
}
