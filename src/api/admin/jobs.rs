//! The requests of the administrative calls on jobs: long computations over the stored rows of a map.
//!
//! Each `Start` call returns a job that runs in the background, on the nodes that hold the rows. The other
//! calls observe and control a job by its id. `table.rs` gives each request its reply, its grants and its
//! HTTP route.
//!
//! Several jobs concern *windows*: aggregates over the earlier events of an *entity*, such as a card. Writes
//! read them from the entity's *window state*, a running summary. A *binding* ties a model to a map.

use std::collections::BTreeMap;

use embergrid_base::row::Parameters;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// Starts a job that scores the stored rows.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StartScoring {
    /// The map's name.
    pub map: String,
    /// The binding that scores the rows.
    pub binding: String,
    /// A SQL condition that selects the rows; all rows by default. It takes the grant `read`.
    #[serde(rename = "where")]
    pub condition: Option<String>,
    /// The values of the placeholders `:name` in `where`.
    #[serde(default, skip_serializing_if = "Parameters::is_empty")]
    pub parameters: Parameters,
    /// Also replaces the scores behind decisions, which are then lost. It takes the grant `read`.
    #[serde(default)]
    pub include_decided: bool,
}

/// Starts a backfill, which computes new features for stored rows and for loaded history. If a backfill is
/// running, returns that job.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StartBackfill {
    /// The map's name.
    pub map: String,
    /// Replaces the windows of all rows, served ones included. It takes the grant `read`.
    #[serde(default)]
    pub recompute: bool,
    /// Fails if the name has passed to another map than this one.
    #[schemars(skip)]
    pub expected: Option<MapIdentity>,
}

/// Starts a job that rebuilds the state of rolling features from the stored rows. Writes continue, and no row
/// changes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StartRebuild {
    /// The map's name.
    pub map: String,
    /// An `entity` in the schema, such as `merchant`. By default all, or the affinity column if there are
    /// `values`.
    pub entity: Option<String>,
    /// Up to 1,000 values of that entity, as text: integers in decimal, and bytes in base64. All by default.
    #[serde(default)]
    pub values: Vec<String>,
    /// Rebuilds although rows may have expired within a window. Their events are then lost.
    #[serde(default)]
    pub force: bool,
    /// Fails if the name has passed to another map than this one.
    #[schemars(skip)]
    pub expected: Option<MapIdentity>,
}

/// Starts a job that recomputes features and compares them with the served values. Nothing changes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StartVerification {
    /// The map's name.
    pub map: String,
    /// The share of the entities to compare, above 0 and up to 1. By default the map's
    /// `rolling.verify.sample`, or else all.
    pub sample: Option<f64>,
    /// Fails if the name has passed to another map than this one.
    #[schemars(skip)]
    pub expected: Option<MapIdentity>,
}

/// Starts a job that runs a SQL update or a processor on each stored row, exactly once.
///
/// It takes either `update` or `processor`, and either `where` or `all`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StartUpdate {
    /// The map's name.
    pub map: String,
    /// `SET column = expression, ..`
    pub update: Option<String>,
    /// `name@alias`, `name@1`, or `name` for the highest version. The job keeps the version that it starts
    /// with.
    pub processor: Option<String>,
    /// The processor's argument.
    #[schemars(with = "Option<serde_json::Value>")]
    pub argument: Option<Box<RawValue>>,
    /// A SQL condition that selects the rows.
    #[serde(rename = "where")]
    pub condition: Option<String>,
    /// The values of the placeholders `:name` in `update` and `where`.
    #[serde(default, skip_serializing_if = "Parameters::is_empty")]
    pub parameters: Parameters,
    /// Selects all rows.
    #[serde(default)]
    pub all: bool,
    /// Decides a row again if the update changes one of its inputs. Otherwise it keeps its decision, with the
    /// scores and the context behind it. Only for state maps.
    #[serde(default)]
    pub decide_again: bool,
    /// Corrects events: the update may change their fixed columns, and marks them in `__corrected`. They keep
    /// their features, scores and decisions. If the job reports `uncounted_rows`, start a rebuild afterwards.
    /// Only for event maps.
    #[serde(default)]
    pub correct: bool,
    /// A random number that makes the call idempotent: a repeat returns the first job, while the cluster
    /// remembers that.
    #[schemars(skip)]
    pub request_id: Option<u64>,
    /// Fails if the name has passed to another map than this one.
    #[schemars(skip)]
    pub expected: Option<MapIdentity>,
}

/// Starts a job that erases the data of entities from rows, features and the write-ahead log, for example for
/// a GDPR request.
///
/// It takes up to 1,000 values, of which it records only hashes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StartErasure {
    /// The map's name.
    pub map: String,
    /// The entities, as text: integers in decimal, and bytes in base64.
    pub values: Vec<String>,
    /// The kind of the entities: an `entity` of the map's windows, the `key` of a lookup or, in a map without
    /// windows, a column. By default the affinity column, or else the key.
    pub entity: Option<String>,
    /// Entities of other kinds, such as `{"email": ["ida@example.org"]}`.
    #[serde(default)]
    pub also: BTreeMap<String, Vec<String>>,
    /// Fails if the name has passed to another map than this one.
    #[schemars(skip)]
    pub expected: Option<MapIdentity>,
}

/// Lists the recent jobs of the maps that you administer, oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListJobs {}

/// Returns the state and progress of a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetJob {
    /// The job's id.
    pub job: u32,
}

/// Pauses a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PauseJob {
    /// The job's id.
    pub job: u32,
}

/// Resumes a paused job, and makes you its owner. You need the same grants as to start the job.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResumeJob {
    /// The job's id.
    pub job: u32,
}

/// Cancels a job. Rows that it has already changed stay changed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CancelJob {
    /// The job's id.
    pub job: u32,
}

/// The ids of a cluster and of one of its maps. Unlike the name, they tell a map from one that was created
/// later in its place.
pub type MapIdentity = (u64, u32);
