//! The report of `job verify`, which checks the rolling features of a map.
//!
//! A *rolling feature* is an aggregate over the earlier events of a row's *entity*, such as a card. Writes
//! read it from the entity's *window state*, a running summary. The job computes both again from the stored
//! rows, and counts the values that differ.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The differences between the served features of a map and recomputed ones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Verification {
    /// The share of the entities that were compared.
    pub sample: f64,
    /// The map's `rolling.verify.max_share`: the share of a feature's values that may differ without an
    /// alert.
    pub max_share: f64,
    /// The names of the features that differ in a greater share, in the check `rows` or `states`.
    pub failed: Vec<String>,
    /// The results, by check and then by feature.
    pub features: Vec<VerifiedFeature>,
    /// The number of rows that `map correct` has changed. A correction may explain a difference.
    pub corrected_rows: u64,
    /// The ids of the map's earlier erasures that the cluster remembers. Each may explain a difference.
    pub erasure_jobs: Vec<u32>,
    /// The same for its backfills with `recompute`.
    pub recompute_jobs: Vec<u32>,
}

/// The result of one check for one feature.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VerifiedFeature {
    /// The feature's name.
    pub feature: String,
    /// The values that were compared.
    pub check: Check,
    /// The number of values that were compared.
    pub compared: u64,
    /// The number of those that differ.
    pub differing: u64,
    /// `differing` divided by `compared`; 0 if none was compared.
    pub share: f64,
    /// The number of compared values that are unequal within the precision of folded events. They do not
    /// count as differing.
    pub approximate: u64,
    /// The number of values that were not compared, because the served or the recomputed one is missing.
    pub skipped: u64,
    /// Up to three of the values that differ.
    pub examples: Vec<Difference>,
}

/// One of the comparisons of a verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Check {
    /// The stored features of the `rolling` entity, against a replay.
    Rows,
    /// The live window states of all entities, against a rebuild.
    States,
    /// The stored windows of other entities and other maps, against a replay. They may differ for events that
    /// were in flight together, and raise no alert.
    Context,
}

impl Check {
    /// The name in messages, in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Check::Rows => "rows",
            Check::States => "states",
            Check::Context => "context",
        }
    }
}

/// A value that differs. Long texts are cut short.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Difference {
    /// The entity whose window it is, as text: an integer in decimal, and bytes in base64.
    pub entity: String,
    /// The key of the row, without its affinity; null in the check `states`.
    pub key: Option<String>,
    /// The value in the row or in the live window state, as text.
    pub served: String,
    /// The recomputed value, as text.
    pub recomputed: String,
}
