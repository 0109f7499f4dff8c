//! Jobs.

use schemars::JsonSchema;
use serde::Serialize;

use embergrid_client::wire::v1;

/// A job that scores, backfills or updates the stored rows of a map. `where`, `total`, `done`, `refused` and `refusal` are null for a
/// caller without the grant `read` on the map.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Job {
    /// The job's id.
    job: u32,
    map: String,
    /// The user who has started or last resumed it; absent if there was none, or it was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    /// The binding that scores the rows; empty for a backfill or an update.
    binding: String,
    /// Whether it also replaces the scores behind decisions; absent if not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    include_decided: bool,
    /// The added columns that a backfill computes; absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    features: Vec<String>,
    /// The stage of a backfill that replays rows: `seed`, then `replay`. Each counts the rows from 0. Absent for other jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    stage: Option<String>,
    /// Whether a backfill replaces the windows of all rows; absent if not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    recompute: bool,
    /// The SQL update of an update job, which is empty without the grant `read`; absent for other jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    update: Option<String>,
    /// The version of the processor that an update job runs instead, as `name@1`.
    #[serde(skip_serializing_if = "Option::is_none")]
    processor: Option<String>,
    /// The argument of that processor; absent if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    argument: Option<serde_json::Value>,
    /// Whether an update decides the rows again whose inputs it changes; absent if not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    decide_again: bool,
    /// The SQL condition that selects the rows; null for all rows.
    #[serde(rename = "where")]
    condition: Option<String>,
    /// `running`, `paused`, `done`, `cancelled` or `failed`.
    state: String,
    /// Rows to process; an estimate until the job is done.
    total: Option<u64>,
    /// Rows processed.
    done: Option<u64>,
    /// Rows that could not be processed.
    refused: Option<u64>,
    /// Selected rows that keep their scores, because a decision rests on them. They are not in `total`. Absent if there are none, and
    /// without the grant `read`.
    #[serde(skip_serializing_if = "Option::is_none")]
    kept_for_decisions: Option<u64>,
    /// Rows in which an update has changed a column after a window read it. Live windows do not count such a change. Absent if there
    /// are none, and without the grant `read`.
    #[serde(skip_serializing_if = "Option::is_none")]
    uncounted_rows: Option<u64>,
    /// Running time, excluding pauses.
    seconds: f64,
    /// The reason for the state `failed`, the error that has paused an update, or why the counts of a cancelled one are incomplete.
    reason: Option<String>,
    /// The error of the first refused row.
    refusal: Option<String>,
}

/// Recent jobs on the maps that the caller administers.
#[derive(Debug, Serialize, JsonSchema)]
pub struct JobList {
    /// Oldest first.
    jobs: Vec<Job>,
}

impl From<v1::JobDescription> for Job {
    fn from(job: v1::JobDescription) -> Self {
        let disclosed = |rows| (!job.counts_withheld).then_some(rows);
        let call = job.update.clone().filter(|update| !update.processor.is_empty());
        Job {
            job: job.job,
            map: job.map,
            user: job.user,
            binding: job.binding,
            include_decided: job.include_decided,
            features: job.features,
            stage: job.stage,
            recompute: job.recompute,
            decide_again: job.update.as_ref().is_some_and(|update| update.decide_again),
            update: job.update.filter(|_| call.is_none()).map(|update| update.update),
            argument: call.as_ref().and_then(|call| call.argument.parse().ok()),
            processor: call.map(|call| call.processor),
            condition: job.r#where,
            state: job.state,
            total: disclosed(job.total),
            done: disclosed(job.done),
            refused: disclosed(job.refused),
            kept_for_decisions: Some(job.kept_for_decisions).filter(|rows| *rows > 0),
            uncounted_rows: Some(job.uncounted_rows).filter(|rows| *rows > 0),
            seconds: job.seconds,
            reason: job.reason,
            refusal: job.refusal,
        }
    }
}

impl From<Vec<v1::JobDescription>> for JobList {
    fn from(jobs: Vec<v1::JobDescription>) -> Self {
        JobList { jobs: jobs.into_iter().map(Job::from).collect() }
    }
}
