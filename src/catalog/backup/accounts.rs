//! The users and providers in a backup. They are restored too, so that the data is not served to everybody.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_api::resource::{grant::Grant, provider::ProviderSpec};
use embergrid_types::{Digest, Result, check_name};
use serde::{Deserialize, Serialize};

use crate::{
    change::{providers, users},
    state::Catalog,
};

/// The local users, with the digests of their tokens, and the providers. A provider's users are recorded
/// again when they log in.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Accounts {
    users: BTreeMap<String, (BTreeSet<Grant>, Digest)>,
    providers: BTreeMap<String, ProviderSpec>,
}

impl Accounts {
    /// The names of its users.
    pub fn users(&self) -> impl Iterator<Item = &String> {
        self.users.keys()
    }

    /// The accounts that a cluster lacks. Its own win over those with the same name, token or issuer.
    #[must_use]
    pub fn missing_in(mut self, catalog: &Catalog) -> Accounts {
        self.users.retain(|name, (_, token)| {
            catalog.users().all(|own| own.name != *name && own.token != Some(*token))
        });
        self.providers.retain(|name, spec| {
            catalog.providers.iter().all(|(own, it)| own != name && it.spec.issuer != spec.issuer)
        });
        self
    }

    /// Adds the accounts that a cluster lacks. After an error the catalog is to be discarded.
    pub(crate) fn add_to(&self, catalog: &mut Catalog) -> Result<()> {
        let missing = self.clone().missing_in(catalog);
        for (name, (grants, token)) in missing.users {
            check_name("user", &name)?;
            users::apply(catalog, &name, grants, Some(token))?;
        }
        for (name, spec) in missing.providers {
            spec.check()?;
            providers::apply(catalog, &name, spec)?;
            providers::check(catalog, &name)?;
        }
        if catalog.has_users() { users::check_administrator(catalog) } else { Ok(()) }
    }
}

impl Catalog {
    /// The accounts that a backup contains.
    pub fn accounts(&self) -> Accounts {
        let users =
            self.users().filter_map(|user| Some((user.name.clone(), (user.grants.clone(), user.token?))));
        let providers = self.providers.iter().map(|(name, it)| (name.clone(), ProviderSpec::clone(&it.spec)));
        Accounts { users: users.collect(), providers: providers.collect() }
    }
}
