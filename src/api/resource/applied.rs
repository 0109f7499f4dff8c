//! The result of an *apply* for one resource. Apply is the call that creates or changes resources, the
//! objects that users define, such as maps and users.

use embergrid_types::AccessToken;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Resource;

/// The result of applying one resource.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Applied {
    /// The resource after the change.
    pub resource: Resource,
    /// The effect on the resource.
    pub outcome: Outcome,
    /// The difference between the specs: one line for each value that was removed (`-`) or added (`+`).
    pub diff: Vec<String>,
    /// One sentence for each consequence, such as the effect on stored rows.
    pub changes: Vec<String>,
    /// The access token of a user that was created. It is returned only this once, and not by a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "revealed")]
    #[schemars(with = "Option<String>")]
    pub token: Option<AccessToken>,
}

/// The effect of an apply on one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The resource did not exist.
    Created,
    /// The resource existed, and was changed.
    Changed,
    /// The resource existed as requested.
    Unchanged,
}

impl Outcome {
    /// `created`, `changed` or `unchanged`.
    pub fn name(self) -> &'static str {
        match self {
            Outcome::Created => "created",
            Outcome::Changed => "changed",
            Outcome::Unchanged => "unchanged",
        }
    }
}

/// Serializes the token of an [`Applied`] in clear text. An [`AccessToken`] does not implement `Serialize`
/// itself, so that none is written by accident.
mod revealed {
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    use super::AccessToken;

    pub(super) fn serialize<S: Serializer>(
        token: &Option<AccessToken>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        token.as_ref().map(AccessToken::reveal).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<AccessToken>, D::Error> {
        Option::<String>::deserialize(deserializer)?
            .map(|text| text.parse().map_err(D::Error::custom))
            .transpose()
    }
}
