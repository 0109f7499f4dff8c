//! OpenID Connect providers, and the users who have logged in through them.
//!
//! Such a user is recorded in the catalog at its first request (just-in-time provisioning). So it has an id
//! as a local user has, and the work that runs on its behalf, such as jobs and connectors, is authorized in
//! the same way. Its grants (permissions) follow from the groups that its token states.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_api::resource::provider::ProviderSpec;
use embergrid_types::Timestamp;
use serde::{Deserialize, Serialize};

use super::user::User;
use crate::state::Catalog;

/// A provider as the cluster stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provider {
    /// The provider's definition.
    pub spec: Arc<ProviderSpec>,
    /// The provider's users, by the claim `sub`.
    pub(crate) users: BTreeMap<String, Arc<ProviderUser>>,
}

/// A user of a provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProviderUser {
    /// The user, with the grants of `groups`.
    pub(crate) user: Arc<User>,
    pub(crate) groups: BTreeSet<String>,
    /// The issue time of the token that has stated the name and the groups.
    pub(crate) issued_at: Timestamp,
}

/// The statements of a verified token about its user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserClaims {
    /// The name of the provider.
    pub provider: String,
    /// The claim `iss`.
    pub issuer: String,
    /// The claim `sub`, which identifies the user.
    pub subject: String,
    /// The name for messages and the audit log, as `PROVIDER:NAME`. No local user can have such a name.
    pub name: String,
    /// Those of its groups that have grants.
    pub groups: BTreeSet<String>,
    /// The claim `iat`.
    pub issued_at: Timestamp,
}

impl UserClaims {
    /// The name for a user whose own is taken by another subject.
    fn qualified_name(&self) -> String {
        format!("{} ({})", self.name, self.subject)
    }
}

impl Provider {
    /// Whether a token has to be recorded in the catalog.
    ///
    /// That is so if its user is new and has grants, or if it is newer than the recorded token and states
    /// other groups or another name. Of tokens that were issued in the same second, none is the newer, so
    /// their groups add up.
    pub fn needs_recording(&self, claims: &UserClaims) -> bool {
        let Some(known) = self.users.get(&claims.subject) else { return !claims.groups.is_empty() };
        match claims.issued_at.cmp(&known.issued_at) {
            Ordering::Less => false,
            Ordering::Equal => !claims.groups.is_subset(&known.groups),
            Ordering::Greater => {
                known.groups != claims.groups
                    || (known.user.name != claims.name && known.user.name != claims.qualified_name())
            }
        }
    }

    /// The name and the groups that are recorded for a token which [needs recording](Self::needs_recording).
    /// No two users have the same name.
    pub(crate) fn entry_for(&self, claims: &UserClaims) -> (String, BTreeSet<String>) {
        let is_namesake = |(subject, other): (&String, &Arc<ProviderUser>)| {
            *subject != claims.subject && other.user.name == claims.name
        };
        // A name that ends in a parenthesis could be the qualified name of a later user.
        let is_taken = claims.name.ends_with(')') || self.users.iter().any(is_namesake);
        let name = if is_taken { claims.qualified_name() } else { claims.name.clone() };

        // The groups of tokens that were issued in the same second add up.
        let mut groups = claims.groups.clone();
        if let Some(known) = self.users.get(&claims.subject)
            && known.issued_at == claims.issued_at
        {
            groups.extend(known.groups.iter().cloned());
        }
        (name, groups)
    }

    /// The recorded user of a token, with the grants of those groups that both the token and the record
    /// state. So an old token loses the groups that a newer one lacks, and gains none.
    pub fn user_of(&self, claims: &UserClaims) -> Option<User> {
        let known = self.users.get(&claims.subject)?;
        Some(User {
            grants: self.spec.grants(claims.groups.intersection(&known.groups)),
            ..User::clone(&known.user)
        })
    }

    pub(crate) fn users(&self) -> impl Iterator<Item = &Arc<User>> {
        self.users.values().map(|known| &known.user)
    }
}

impl Catalog {
    /// The OpenID Connect providers, by name.
    pub fn providers(&self) -> &BTreeMap<String, Arc<Provider>> {
        &self.providers
    }
}
