//! OpenID Connect providers, and the users who have logged in through them.
//!
//! Such a user is recorded at its first request (just-in-time provisioning). So it has an id as a local user has, and its jobs,
//! connectors and calls of processors are checked in the same way.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{Catalog, User};
use embergrid_api::resource::provider::ProviderSpec;
use embergrid_base::types::Timestamp;

/// A provider as the cluster stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provider {
    /// Its definition.
    pub spec: Arc<ProviderSpec>,
    /// Its users, by the claim `sub`.
    pub(super) users: BTreeMap<String, Arc<ProviderUser>>,
}

/// A user of a provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProviderUser {
    /// The user, with the grants of `groups`.
    pub(super) user: Arc<User>,
    pub(super) groups: BTreeSet<String>,
    /// The issue time of the token that has stated the name and the groups.
    pub(super) issued_at: Timestamp,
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

impl Provider {
    /// Whether a token has to be recorded: its user is new and has grants, or it is the newest to state other groups or another name.
    pub fn is_news(&self, claims: &UserClaims) -> bool {
        self.users.get(&claims.subject).map_or(!claims.groups.is_empty(), |known| {
            claims.issued_at > known.issued_at
                && (&known.groups, &known.user.name) != (&claims.groups, &claims.name)
        })
    }

    /// The recorded user of a token, with the grants of those groups that both the token and the record state. So an old token
    /// loses the groups that a newer one lacks, and gains none.
    pub fn user_of(&self, claims: &UserClaims) -> Option<User> {
        let known = self.users.get(&claims.subject)?;
        Some(User {
            grants: self.spec.grants(claims.groups.intersection(&known.groups)),
            ..User::clone(&known.user)
        })
    }

    pub(super) fn users(&self) -> impl Iterator<Item = &Arc<User>> {
        self.users.values().map(|known| &known.user)
    }
}

impl Catalog {
    /// The OpenID Connect providers, by name.
    pub fn providers(&self) -> &BTreeMap<String, Arc<Provider>> {
        &self.providers
    }
}
