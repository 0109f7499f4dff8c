//! The history of a binding: the reply to the call `BindingRevisions`.
//!
//! A *binding* scores the rows of a map with a model. Every change of its spec or of its model's version
//! makes a new, numbered *revision*. Rows name the revision that has scored them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::resource::Json;

/// The last revisions of a binding.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RevisionLog {
    /// The last 100 revisions, and older ones that rows name; oldest first.
    pub revisions: Vec<RevisionReport>,
}

/// One definition that a binding has had.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RevisionReport {
    /// Its number, as in lineage and in the column of the rule.
    pub revision: u32,
    /// Its role now.
    pub state: RevisionState,
    /// Its model, as `name@2`; null without one.
    pub model: Option<String>,
    /// The time of its last event, in RFC 3339.
    pub at: String,
    /// That event, with the figures of a guard. During a guarded rollout, also what the step waits for.
    pub event: String,
    /// The binding's spec.
    pub spec: Json,
}

/// The role of a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RevisionState {
    /// The revision serves the rows that no candidate serves.
    Stable,
    /// The revision is tried beside the stable one.
    Candidate,
    /// A rollback of the stable one returns to it.
    Previous,
    /// A later one has replaced it.
    Replaced,
    /// A user or a guard has rolled it back.
    RolledBack,
}

impl RevisionState {
    /// The name used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            RevisionState::Stable => "stable",
            RevisionState::Candidate => "candidate",
            RevisionState::Previous => "previous",
            RevisionState::Replaced => "replaced",
            RevisionState::RolledBack => "rolled_back",
        }
    }
}
