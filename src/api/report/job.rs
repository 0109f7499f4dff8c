//! The state and progress of jobs, which are long computations over the stored rows of a map.
//!
//! The calls that start, show or control a job all return a [`Job`]. It is one flat struct for all kinds of
//! jobs, whose JSON omits most fields that do not apply to the kind.
//!
//! A *binding* ties a model to a map, and *windows* are aggregates over the earlier events of an entity, such
//! as a card. [`JobKind`] says what each kind of job does with them.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{erasure::Erasure, verification::Verification};
use crate::resource::Json;

/// A job over the stored rows of a map. `where`, `total`, `done`, `rejected` and `rejection` are null for a
/// caller without the grant `read` on the map.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Job {
    /// The job's id.
    pub job: u32,
    /// The kind of its work.
    pub kind: JobKind,
    /// The map's name.
    pub map: String,
    /// The user who has started it, even if removed since; absent if the cluster had no users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_by: Option<String>,
    /// The user whose grants it runs with, who has started or last resumed it; absent if there was none, or
    /// it was removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The binding of a scoring job or a backtest; empty for other jobs.
    pub binding: String,
    /// Whether it also replaces the scores behind decisions; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub include_decided: bool,
    /// The added columns that a backfill computes; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub features: Vec<String>,
    /// The stage of a job that has several, such as `seed`, then `replay`. Each counts the rows from 0.
    /// Absent for other jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stage: Option<String>,
    /// Whether a backfill replaces the windows of all rows; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recompute: bool,
    /// The entities whose live windows a rebuild replaces, such as `merchant`; absent for other jobs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rebuilds: Vec<String>,
    /// The number of values that a rebuild is limited to; absent if it takes all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub values: Option<usize>,
    /// The SQL update of an update job; absent for other jobs, and without the grant `read`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<String>,
    /// The version of the processor that an update job runs instead, as `name@1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub processor: Option<String>,
    /// The argument of that processor; absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<serde_json::Value>")]
    pub argument: Option<Json>,
    /// Whether an update decides the rows again whose inputs it changes; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub decide_again: bool,
    /// Whether an update corrects events; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub correct: bool,
    /// The report of an erasure; absent for other jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasure: Option<Erasure>,
    /// The report of a verification, which is complete once the job is done. Absent for other jobs, and
    /// without the grant `read`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<Verification>,
    /// The SQL condition that selects the rows; null for all rows.
    #[serde(rename = "where")]
    pub condition: Option<String>,
    /// The job's state.
    pub state: JobState,
    /// Rows to process; an estimate until the job is done.
    pub total: Option<u64>,
    /// Rows processed.
    pub done: Option<u64>,
    /// Rows that could not be processed.
    pub rejected: Option<u64>,
    /// Selected rows that keep their scores, because a decision rests on them or a window counts them. They
    /// are not in `total`. Absent if there are none, and without the grant `read`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_for_decisions: Option<u64>,
    /// Rows in which a correction has changed a value that windows have counted. Live windows keep the old
    /// value until a rebuild. Absent if there are none, and without the grant `read`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uncounted_rows: Option<u64>,
    /// The archived rows that its nodes have read in the scans that they have under way. Absent while there
    /// is no such scan, and without the grant `read`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived_read: Option<u64>,
    /// About how many rows those scans read in all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived_total: Option<u64>,
    /// Running time, excluding pauses.
    pub seconds: f64,
    /// The reason for the state `failed`, the error that has paused or stalls it, the source that a backfill
    /// waits for, or why the counts of a cancelled update are incomplete.
    pub reason: Option<String>,
    /// The error of the first rejected row.
    pub rejection: Option<String>,
}

/// The work of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobKind {
    /// Scores rows under a binding.
    #[default]
    Score,
    /// Compares a binding's scores or decisions on rows, and stores nothing.
    Backtest,
    /// Computes added columns, or replays history.
    Backfill,
    /// Frees the memory of dropped columns.
    Compaction,
    /// Runs a SQL update or a processor.
    Update,
    /// Replaces live windows.
    Rebuild,
    /// Erases entities.
    Erasure,
    /// Compares served features with recomputed ones, and stores nothing.
    Verification,
    /// Brings rows back from the archive, and applies their queued labels.
    Recall,
}

/// Recent jobs on the maps that the caller administers, and its own backtests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct JobList {
    /// Oldest first.
    pub jobs: Vec<Job>,
}

/// The state of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    /// The job is running.
    #[default]
    Running,
    /// The job is paused.
    Paused,
    /// All partitions are finished.
    Done,
    /// The job was cancelled. Scores that it has stored stay.
    Cancelled,
    /// Its binding or its map was changed or deleted, or it is a backfill or an update that has rejected
    /// every row, or it must not recompute. Scores that it has stored stay.
    Failed,
}

impl JobState {
    /// Whether the state is terminal.
    pub fn is_over(self) -> bool {
        matches!(self, JobState::Done | JobState::Cancelled | JobState::Failed)
    }

    /// The name in messages and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            JobState::Running => "running",
            JobState::Paused => "paused",
            JobState::Done => "done",
            JobState::Cancelled => "cancelled",
            JobState::Failed => "failed",
        }
    }
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
