//! The state of jobs, which work through the stored rows of a map, for example to score or update them.
//!
//! A [`Job`] has one or more [stages](JobStage). Every node works on the partitions that it is the primary
//! of; one attempt at a stage is a *pass*. It reports each finished partition as a [`JobPart`]. The catalog
//! records only this progress, so after a failover the new primary takes up the partitions that are still
//! open.
//!
//! Several jobs concern *rolling features*, the aggregates over the earlier events of an *entity* such as a
//! card. They are read from a *window state*, the stored summary of that entity's events. A row's *context*
//! is the values that it copies from other partitions, and a *section* is one such read. A *binding* ties a
//! model to a map.
//!
//! Two kinds of job have a module for their own state: [`verification`] has the findings and the schedule of
//! verifications, and [`rebuild_scope`] selects the window states that a rebuild replaces. [`restored`] has
//! the progress that an update had made before a backup.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

pub(crate) mod rebuild_scope;
pub(crate) mod restored;
pub(crate) mod verification;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_api::report::{comparison::ChangedRow, erasure::ErasureCounts, job::JobState};
use embergrid_base::row::rolling_file::Finite;
use embergrid_definitions::{erasure::Subjects, rolling::Horizons};
use embergrid_types::{
    BindingId, CatalogVersion, Error, JobId, Key, MapId, NodeId, PartitionId, SchemaId, Timestamp,
};
use serde::{Deserialize, Serialize};

use self::{rebuild_scope::RebuildScope, restored::RestoredProgress, verification::Findings};
use crate::{
    access::user::{Action, UserId},
    map::processor::Invocation,
    state::Catalog,
};

/// A request to start a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewJob {
    /// The map's name.
    pub map: String,
    /// The work to do.
    pub task: JobTask,
    /// A SQL condition that selects rows, checked before it is proposed; all rows if none.
    pub condition: Option<String>,
    /// The number of rows in the map.
    pub rows: u64,
    /// The present time at the node that proposes it.
    pub at: Timestamp,
    /// The user who starts it; none in a cluster without users.
    pub by: Option<UserId>,
    /// The client's id of this request. If a job of the map has it, that job is the answer.
    pub request_id: Option<u64>,
}

impl NewJob {
    /// A request for all rows of a map, without a user.
    pub fn new(map: &str, task: JobTask, at: Timestamp) -> Self {
        NewJob { map: map.to_owned(), task, condition: None, rows: 0, at, by: None, request_id: None }
    }
}

/// A change of a job that was started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobChange {
    /// Pauses the job: because of this error, or at a user's request if there is none.
    Pause(Option<String>),
    /// Reports the transient error that stalls it.
    Stall(String),
    /// Resumes it for the user who owns it from now on; none in a cluster without users.
    Resume(Option<UserId>),
    /// Cancels it. The final counts of a paused update include its unfinished partitions.
    Cancel(Option<JobTally>),
    /// Reports the partitions that it has finished in a [round](Job::round).
    Progress(u32, Vec<JobPart>),
    /// Reports how far a node has come with its scan of an archive in a round, or that the scan has ended.
    Scan(u32, NodeId, Option<ScanProgress>),
}

/// The progress of a scan of an archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanProgress {
    /// The number of rows that it has read.
    pub read: u64,
    /// About how many it reads in all.
    pub total: u64,
}

/// A computation that works through the stored rows of a map in stages, at the primaries (protocol rule 90).
///
/// Progress is recorded by partition. A stage ends in all partitions before the next begins in any.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// Its id, which is never reused.
    pub id: JobId,
    /// The map whose rows it changes.
    pub map: MapId,
    /// The map's name.
    pub map_name: String,
    /// The work that it does.
    pub task: JobTask,
    /// A SQL condition that selects rows; all rows if none.
    pub condition: Option<String>,
    /// The definition of the binding that it works under, if any. It fails when that is replaced.
    pub binding: Option<BindingId>,
    /// The map's [level](crate::map::Map::level), the schema of its last added column, when the job was
    /// started. The features that were added up to that level are ready after the stage [`JobStage::Seed`],
    /// or after [`JobStage::SeedContext`] if the job has that.
    pub level: SchemaId,
    /// The job's stages, in order.
    pub stages: Vec<JobStage>,
    /// The current stage.
    pub stage: JobStage,
    /// The name of the user who has started it, which outlives that user.
    pub started_by: Option<String>,
    /// The user who has started or last resumed it; none if the cluster had no users.
    pub owner: Option<UserId>,
    /// The time at which it was started, which is the value of `now()` in its condition.
    pub started_at: Timestamp,
    /// Its state.
    pub state: JobState,
    /// The reason for its failure, or why the counts of a cancelled update are incomplete.
    pub reason: Option<String>,
    /// The error that has paused it, or that stalls it while it runs.
    pub pause_reason: Option<String>,
    /// The id of the request that has started it, by which a retry is recognized.
    pub request_id: Option<u64>,
    /// The number of rows when the job began, as an estimate of the work.
    pub rows: u64,
    /// The results of the rows in finished partitions.
    pub tally: JobTally,
    /// The most rows that an earlier stage has rejected.
    pub(crate) rejected_earlier: u64,
    /// The first reported reason for rejecting a row.
    pub rejection: Option<String>,
    /// Whether a purge, which deletes the traces of erased rows, has taken all values of rows out of this
    /// record.
    pub is_redacted: bool,
    /// The [result](JobPart::result) of a backtest that has ended.
    pub result: Option<String>,
    /// The job's [changed rows](JobPart::changed_rows).
    pub changed_rows: Vec<ChangedRow>,
    /// The horizons that the partitions have reported after their seeds: the latest event times among the
    /// rows that had expired.
    #[serde(default)]
    pub(crate) horizons: Horizons,
    /// The findings of a verification, in all of its stages so far.
    pub findings: Findings,
    /// The progress of an update in the backups that it was restored from.
    pub restored: RestoredProgress,
    /// Rises when its partitions start over: for its next stage, to replay rows that were loaded meanwhile,
    /// or to repeat work that a partition has lost.
    pub round: u32,
    /// The sum of the generations of all partitions when the job began, or last started over. A higher sum
    /// shows that a partition has begun a new generation, and may have lost finished work.
    pub(crate) generations: u32,
    /// The partitions that are finished in this round. Cleared when the job ends.
    pub(crate) finished: BTreeSet<PartitionId>,
    /// The scans of archives that its nodes have under way.
    pub(crate) scans: BTreeMap<NodeId, ScanProgress>,
    /// Its running time up to the last pause, in milliseconds.
    pub(crate) ran_ms: u64,
    /// The time at which it was last started or resumed; none while it does not run.
    pub(crate) since: Option<Timestamp>,
}

/// The work that a job does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobTask {
    /// Scoring the stored rows with a binding.
    Score {
        /// The binding's name. Each row is scored by the model version that is current at that time.
        binding: String,
        /// Whether it also replaces the scores on which a stored decision rests.
        includes_decided: bool,
    },
    /// Computing features that were added after the rows, and the context of rows that were loaded as
    /// history.
    Backfill {
        /// The names of the added columns.
        features: Vec<String>,
        /// Whether it replaces the windows of all rows.
        recompute: bool,
    },
    /// Repacking the stored rows without the values of dropped columns.
    Compact,
    /// A comparison of two revisions of a binding on the stored rows.
    Backtest {
        /// The binding's name.
        binding: String,
        /// The administrative request, as JSON.
        request: String,
        /// The revisions and models that it has resolved to. The job fails if they change.
        identity: String,
        /// The model under test, unless the binding runs it already.
        other_model: Option<String>,
        /// The partition whose primary adds up the results of all.
        home: PartitionId,
    },
    /// Computing live window states again from the rows (protocol rule 91).
    Rebuild {
        /// The names of their entities, such as `merchant`.
        entities: Vec<String>,
        /// The window states.
        scope: RebuildScope,
        /// Whether it goes on although rows have expired within a window.
        force: bool,
    },
    /// The erasure of entities (protocol rule 95).
    Erase(Erasure),
    /// An update of each row, exactly once (protocol rule 83).
    Update {
        /// The update.
        update: RowUpdate,
        /// The changes that it may make beyond those of an ordinary write.
        mode: UpdateMode,
    },
    /// A comparison of served features and live window states with recomputed ones.
    Verify {
        /// The share of the entities that it compares.
        sample: Finite,
    },
    /// Bringing rows back from the map's archive, and applying their queued labels (protocol rule 120).
    Recall {
        /// The map's [`erasures`](crate::map::Map::erasures) at its start. It must not go on after another.
        erasures: u32,
    },
}

/// The changes that an update job may make beyond those of an ordinary write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateMode {
    /// Rows keep their decisions, with the scores and the context behind them.
    Plain,
    /// A row of a state map is decided again if its inputs change.
    DecideAgain,
    /// It may change the fixed columns of events.
    Correct,
}

/// The entities of an erasure, and its progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    /// The entities. Their hashes are dropped when the purge is enforced, or the job ends.
    pub subjects: Subjects,
    /// The counts of the stages that have ended.
    pub counts: ErasureCounts,
    /// The purge that its last stage waits for.
    pub purge: CatalogVersion,
}

impl From<Subjects> for JobTask {
    fn from(subjects: Subjects) -> Self {
        JobTask::Erase(Erasure { subjects, ..Erasure::default() })
    }
}

/// The operation of an update job on each row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowUpdate {
    /// `SET column = expression, ..`
    Set(String),
    /// A call of a processor. In a job, it names the version by its number.
    Invoke(Arc<Invocation>),
}

/// One visit of a job to all partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobStage {
    /// Each partition scores its rows.
    Score,
    /// One node has each partition test its rows.
    Backtest,
    /// Each partition updates its rows.
    Update,
    /// Each node rebuilds the window states of sections from the events of all partitions.
    RebuildContext,
    /// Each partition rebuilds the window states of the map's own entity.
    RebuildRolling,
    /// Each partition sends its old events to the live window states of the added features.
    Seed,
    /// Each node rebuilds the added series of sections from the map's archive.
    SeedContext,
    /// Each node computes the context of its rows from the events of all partitions.
    Replay,
    /// Each partition repacks its rows.
    Compact,
    /// Each partition removes the rows of the erased entities.
    EraseRows,
    /// Each partition drops their window states, and their values in those of others.
    EraseWindows,
    /// Each partition clears the copies of their values in its rows.
    EraseCopies,
    /// The map's archiver rewrites the files that have their rows or copies of their values.
    EraseArchive,
    /// Each node waits until all have purged their logs.
    Purge,
    /// Each node compares the features in its rows with those of a replay.
    VerifyRows,
    /// Each node compares its live window states with rebuilt ones.
    VerifyStates,
    /// Each node looks up the keys of its queued labels in the archive.
    Recall,
}

impl JobStage {
    /// Whether its passes collect events, within the memory budget of their node.
    pub fn holds_events(self) -> bool {
        matches!(
            self,
            Self::Seed
                | Self::SeedContext
                | Self::Replay
                | Self::RebuildContext
                | Self::RebuildRolling
                | Self::VerifyRows
                | Self::VerifyStates
        )
    }

    /// Whether one pass covers all partitions of a node together, because it has to contact all other nodes,
    /// or to read the archive of the job's map.
    pub fn spans_node(self, has_archive: bool) -> bool {
        if matches!(self, JobStage::Seed | JobStage::RebuildRolling) {
            return has_archive;
        }
        matches!(
            self,
            JobStage::Replay
                | JobStage::SeedContext
                | JobStage::RebuildContext
                | JobStage::Purge
                | JobStage::Backtest
                | JobStage::Recall
                | JobStage::VerifyRows
                | JobStage::VerifyStates
        )
    }

    /// The name in messages and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            JobStage::Score => "score",
            JobStage::Update => "update",
            JobStage::Backtest => "backtest",
            JobStage::RebuildContext | JobStage::SeedContext => "context",
            JobStage::RebuildRolling => "rolling",
            JobStage::Seed => "seed",
            JobStage::Replay => "replay",
            JobStage::Compact => "compact",
            JobStage::EraseRows | JobStage::VerifyRows => "rows",
            JobStage::EraseWindows => "windows",
            JobStage::EraseCopies => "copies",
            JobStage::EraseArchive => "archive",
            JobStage::Purge => "purge",
            JobStage::Recall => "recall",
            JobStage::VerifyStates => "states",
        }
    }
}

/// The number of rows with each result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobTally {
    /// Rows with a score of the binding, from the job or from a later write; or rows that were updated.
    pub done: u64,
    /// Rows that cannot be scored or updated.
    pub rejected: u64,
    /// Rows that do not meet the condition, or were removed meanwhile.
    pub passed: u64,
    /// Rows that keep their scores, because a decision rests on them.
    pub kept: u64,
    /// Rows that erased entities have written during their erasure.
    pub later: u64,
    /// Corrected rows whose old value the rolling features have already counted. They are also `done`.
    pub uncounted: u64,
}

/// The result of a finished partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobPart {
    /// The partition.
    pub partition: PartitionId,
    /// The results of its rows.
    pub tally: JobTally,
    /// The reason for rejecting a row, if any was rejected.
    pub rejection: Option<String>,
    /// The reason why the whole job must fail, if the partition has found one.
    pub failure: Option<String>,
    /// The result of the whole job, as JSON. An erasure keeps it, so it must not quote rows.
    pub result: Option<String>,
    /// The part of a backtest's result that names rows. An erasure removes it.
    pub changed_rows: Vec<ChangedRow>,
    /// After a seed: the latest event times among the rows that it could not send, because they had expired.
    pub horizons: Horizons,
    /// The findings of a verification. A pass reports those of all its partitions with the first.
    pub findings: Findings,
}

impl JobPart {
    /// The longest explanation of a rejection, in characters. Longer ones are truncated.
    pub const MAX_REJECTION_CHARS: usize = 512;

    /// A partition with no rows counted yet.
    pub fn new(partition: PartitionId) -> Self {
        JobPart {
            partition,
            tally: JobTally::default(),
            rejection: None,
            failure: None,
            result: None,
            changed_rows: Vec::new(),
            horizons: Horizons::default(),
            findings: Findings::default(),
        }
    }

    /// Counts the row of a packed key as done, or as rejected with this error.
    pub fn count<T>(&mut self, key: &[u8], result: Result<T, Error>) -> Option<T> {
        self.tally.count(&mut self.rejection, key, result.as_ref().err());
        result.ok()
    }

    /// Cuts an explanation to [`MAX_REJECTION_CHARS`](Self::MAX_REJECTION_CHARS).
    pub fn truncated(text: &str) -> String {
        text.chars().take(Self::MAX_REJECTION_CHARS).collect()
    }
}

impl JobTask {
    /// The actions on a map that its user needs grants for. The progress of a job reveals how many rows match
    /// its condition.
    pub fn actions<'a>(
        &'a self,
        map: &'a str,
        has_condition: bool,
    ) -> impl Iterator<Item = Action<'a>> + use<'a> {
        let on_rows = match *self {
            JobTask::Backtest { ref other_model, .. } => {
                return std::iter::once(Action::Read(map)).chain(other_model.as_deref().map(Action::Predict));
            }
            JobTask::Score { includes_decided, .. } => {
                (has_condition || includes_decided).then_some(Action::Read(map))
            }
            JobTask::Backfill { recompute, .. } => recompute.then_some(Action::Read(map)),
            JobTask::Compact => None,
            JobTask::Verify { .. } | JobTask::Recall { .. } => Some(Action::Read(map)),
            JobTask::Update { .. } | JobTask::Rebuild { .. } | JobTask::Erase(_) => Some(Action::Update(map)),
        };
        std::iter::once(Action::Define(map)).chain(on_rows)
    }
}

impl Job {
    /// The actions that its owner needs grants for.
    pub fn actions(&self) -> impl Iterator<Item = Action<'_>> {
        self.task.actions(&self.map_name, self.condition.is_some())
    }

    /// Whether it is a backfill.
    pub fn is_backfill(&self) -> bool {
        matches!(self.task, JobTask::Backfill { .. })
    }

    /// The names of the columns that it backfills.
    pub fn added_columns(&self) -> &[String] {
        if let JobTask::Backfill { features, .. } = &self.task { features } else { &[] }
    }

    /// Whether it is a backtest.
    pub fn is_backtest(&self) -> bool {
        self.stage == JobStage::Backtest
    }

    /// Whether it is a rebuild.
    pub fn is_rebuild(&self) -> bool {
        matches!(self.task, JobTask::Rebuild { .. })
    }

    /// Whether it is a verification.
    pub fn is_verification(&self) -> bool {
        matches!(self.task, JobTask::Verify { .. })
    }

    /// Whether it is a recall.
    pub fn is_recall(&self) -> bool {
        matches!(self.task, JobTask::Recall { .. })
    }

    /// The entities and the progress, if the job is an erasure.
    pub fn erasure(&self) -> Option<&Erasure> {
        if let JobTask::Erase(erasure) = &self.task { Some(erasure) } else { None }
    }

    /// Whether it is an unfinished erasure whose map may still have some of the data.
    pub fn is_erasing(&self) -> bool {
        self.erasure().is_some() && !self.state.is_over() && self.stage != JobStage::Purge
    }

    /// Whether it is an update.
    pub fn is_update(&self) -> bool {
        matches!(self.task, JobTask::Update { .. })
    }

    /// The call of a processor that it makes for each row.
    pub fn invocation(&self) -> Option<&Invocation> {
        match &self.task {
            JobTask::Update { update: RowUpdate::Invoke(invocation), .. } => Some(invocation),
            _ => None,
        }
    }

    /// Whether it replaces the windows of all rows.
    pub fn recomputes(&self) -> bool {
        matches!(self.task, JobTask::Backfill { recompute: true, .. })
    }

    /// Whether the job has work to do in a partition.
    pub fn is_open(&self, partition: PartitionId) -> bool {
        let runs_elsewhere = self.stage == JobStage::EraseArchive
            || matches!(self.task, JobTask::Backtest { home, .. } if home != partition);
        self.state == JobState::Running && !self.finished.contains(&partition) && !runs_elsewhere
    }

    /// Whether a partition is finished. Not known after the job has ended.
    pub fn is_finished(&self, partition: PartitionId) -> bool {
        self.finished.contains(&partition)
    }

    /// The number of rows to score, which is an estimate until the job is done.
    pub fn total(&self) -> u64 {
        let seen = self.tally.done + self.tally.rejected;
        if self.state == JobState::Done {
            return seen;
        }
        self.rows.saturating_sub(self.tally.passed).saturating_sub(self.tally.kept).max(seen)
    }

    /// The sum of the scans of archives that it has under way, if there are any.
    pub fn scan(&self) -> Option<ScanProgress> {
        let add = |one: ScanProgress, other: ScanProgress| ScanProgress {
            read: one.read.saturating_add(other.read),
            total: one.total.saturating_add(other.total),
        };
        self.scans.values().copied().reduce(add)
    }

    /// The number of rejected rows. All stages visit the same rows, so it is the largest of their counts.
    pub fn rejected(&self) -> u64 {
        self.tally.rejected.max(self.rejected_earlier)
    }

    /// Its running time until `now`, without pauses, in milliseconds.
    pub fn ran_ms(&self, now: Timestamp) -> u64 {
        let Some(since) = self.since else { return self.ran_ms };

        // `since` may be from another node's clock, and so may lie after `now`.
        let current_run_ms = u64::try_from(now.0.saturating_sub(since.0)).unwrap_or(0);
        self.ran_ms + current_run_ms
    }
}

impl JobTally {
    /// Counts the row of a packed key as done, or as rejected with this error. `rejection` keeps the first
    /// error.
    pub fn count(&mut self, rejection: &mut Option<String>, key: &[u8], error: Option<&Error>) {
        let Some(error) = error else {
            self.done += 1;
            return;
        };

        self.rejected += 1;
        if rejection.is_none()
            && let Ok(key) = Key::from_packed(key)
        {
            *rejection = Some(JobPart::truncated(&format!("row {key}: {error}")));
        }
    }
}

impl std::ops::AddAssign for JobTally {
    fn add_assign(&mut self, other: JobTally) {
        self.done = self.done.saturating_add(other.done);
        self.rejected = self.rejected.saturating_add(other.rejected);
        self.passed = self.passed.saturating_add(other.passed);
        self.kept = self.kept.saturating_add(other.kept);
        self.later = self.later.saturating_add(other.later);
        self.uncounted = self.uncounted.saturating_add(other.uncounted);
    }
}

impl Catalog {
    /// Whether one pass of a job [covers all partitions of a node](JobStage::spans_node).
    pub fn spans_node(&self, job: &Job) -> bool {
        job.stage.spans_node(self.map_by_id(job.map).is_some_and(|map| map.archive.is_some()))
    }

    /// Whether a backfill of the map is in its replay.
    pub fn is_replaying(&self, map: MapId) -> bool {
        self.jobs().any(|job| job.map == map && !job.state.is_over() && job.stage == JobStage::Replay)
    }
}
