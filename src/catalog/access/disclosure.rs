//! Errors about unknown names and about resources in use, and which names they may disclose to a user.
//!
//! A user may see only the resources for which they have a grant (a permission), and an error must not reveal
//! the others. But a command is applied without knowing who has sent it, so the catalog's errors suggest no
//! map, model or binding (which ties a model to a map). The server passes each error through
//! [`Catalog::disclose`], which knows the user.

use embergrid_api::resource::{Spec, model::ModelSpec};
use embergrid_types::{Class, Error, ErrorDetail, nearest, shown_name};

use super::user::{Action, User};
use crate::{binding::Binding, change::listing, resource::kind_named, state::Catalog};

/// The error for a name that does not exist. `what` is the kind of the resource, such as `map`.
pub(crate) fn unknown(what: &str, name: &str) -> Error {
    let name = shown_name(name).to_string();
    Error::not_found(format!("there is no {what} `{name}`"))
        .detail(ErrorDetail::Unknown { kind: what.into(), name })
}

/// As `unknown`, and suggests the nearest name. Only for names that every recipient of the error may see.
pub(crate) fn missing<'a>(what: &str, name: &str, known: impl IntoIterator<Item = &'a String>) -> Error {
    suggest(unknown(what, name), name, known.into_iter().map(String::as_str))
}

fn suggest<'a>(error: Error, name: &str, known: impl Iterator<Item = &'a str>) -> Error {
    match nearest(name, known) {
        Some(near) => error.hint(format!("did you mean `{near}`?")),
        None => error,
    }
}

/// The error for removing a resource, or one version of a model, while a resource of the kind `referrer`
/// refers to it. It does not name that resource, which the user may have no grant for.
pub(crate) fn referenced(kind: &str, name: &str, version: Option<u32>, referrer: &str) -> Error {
    let part = version.map(|version| format!("version {version} of ")).unwrap_or_default();
    let detail =
        ErrorDetail::Referenced { kind: kind.into(), name: name.into(), version, referrer: referrer.into() };
    Error::conflict(format!("{part}the {kind} `{name}` is used by a {referrer}")).detail(detail).hint(
        format!(
            "delete the {referrer} first: `embergrid get {referrer}`, then `embergrid delete {referrer} NAME`"
        ),
    )
}

impl Catalog {
    /// For an error from [`referenced`], builds a hint that names the referring resources, as far as the user
    /// `may` see them.
    fn name_referrers(&self, error: &Error, may: &dyn Fn(Action<'_>) -> bool) -> Option<String> {
        let ErrorDetail::Referenced { kind, name, version, referrer } = error.detail.as_deref()? else {
            return None;
        };
        let kind = kind.as_str();
        let name = name.as_str();
        let referrer = kind_named(referrer).ok()?;

        let mut names = referrer.referrers(self, kind, name);
        names.retain(|name| may(referrer.to_see(self, name).action()));

        if let Some(version) = *version {
            let holds_version =
                |binding: &Binding| self.models_held(binding).any(|held| held == (name, version));
            names.retain(|name| self.binding(name).is_ok_and(|binding| holds_version(binding)));
        }
        let names = listing(names.into_iter());
        if names.is_empty() {
            return None;
        }

        let held = match kind {
            ModelSpec::KIND => {
                "; a binding also keeps the models of its candidate, and of the revision that a rollback \
                 returns to"
            }
            _ => "",
        };
        Some(format!("change or delete {names} first: `embergrid delete {} NAME`{held}", referrer.name()))
    }

    /// For a change that a lookup prevents, extends the hint by the maps that look up the changed one, as far
    /// as the user `may` see them.
    fn name_readers(&self, error: &Error, may: &dyn Fn(Action<'_>) -> bool) -> Option<String> {
        let ErrorDetail::LookedUp(name) = error.detail.as_deref()? else { return None };
        let readers =
            self.maps().filter(|other| other.enrichment.lookups().any(|lookup| lookup.map == *name));
        let visible = readers.map(|other| other.name.as_str()).filter(|other| may(Action::Describe(other)));

        let names = listing(visible);
        if names.is_empty() {
            return None;
        }
        Some(format!("{}; `{name}` is looked up by {names}", error.hint.as_deref()?))
    }

    /// Adapts an error to the user who gets it.
    ///
    /// The error gains a hint with the names that the user may list. It loses the details of a binding that
    /// the user may not read, because they quote its expressions. Without a user, everything may be listed.
    pub fn disclose(&self, error: Error, user: Option<&User>) -> Error {
        let may = |action: Action<'_>| user.is_none_or(|user| user.may(action));

        // A new version of a model is tried with every binding that follows its alias. So a user who may only
        // deploy the model can get an error about a binding.
        if let Some(rest) = error.message.strip_prefix("binding `")
            && let Some((name, _)) = rest.split_once("`: ")
            && let Some(binding) = self.stored.bindings.get(name)
            && !may(Action::Read(&binding.spec.map))
        {
            return Error::new(
                error.class,
                "this does not fit a binding of a map that the user may not read",
            )
            .hint("ask a user with the grant `read` on that map to try it: the error then has the details");
        }

        if let Some(hint) = self.name_referrers(&error, &may).or_else(|| self.name_readers(&error, &may)) {
            return error.hint(hint);
        }

        if error.class != Class::NotFound {
            return error;
        }
        let Some(ErrorDetail::Unknown { kind: what, name }) = error.detail.as_deref() else { return error };

        // For `fraud@2`, the nearest name would be `fraud`, and deleting that removes all its versions.
        if matches!(what.as_str(), "model" | "processor") && name.contains('@') {
            let hint =
                format!("a {what}'s name has no `@`; to remove one version, use `embergrid {what} remove`");
            return error.hint(hint);
        }

        let Ok(kind) = kind_named(what) else { return error };
        let visible = kind.names(self).into_iter().filter(|name| may(kind.to_see(self, name).action()));
        suggest(error.clone(), name, visible)
    }
}
