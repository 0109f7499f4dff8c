//! User commands for jobs: start, pause, resume, cancel. `by` is the user who owns the job afterwards.

use crate::runtime::Grid;
use embergrid_base::types::{Error, JobId, Result};
use embergrid_core::{
    catalog::{Command, JobTally, Response, RowUpdate, UserId},
    filter::RowFilter,
    partition::UpdatePlan,
};

impl Grid {
    /// Starts a job that scores the stored rows of a map that satisfy the condition. `rows` is the size of
    /// the map.
    pub async fn start_job(
        &self,
        map: &str,
        binding: &str,
        includes_decided: bool,
        condition: Option<&str>,
        rows: u64,
        by: Option<UserId>,
    ) -> Result<JobId> {
        let catalog = self.catalog();
        RowFilter::compile_at(catalog.map(map)?, condition, self.cluster_time())?;
        let command = Command::StartJob {
            map: map.to_owned(),
            binding: binding.to_owned(),
            includes_decided,
            condition: condition.map(str::to_owned),
            rows,
            at: self.time_of_day(),
            by,
        };
        self.propose_job(command).await
    }

    /// Starts a job that computes added features for the stored rows of a map, and replays its pending rows. With `recompute`
    /// it replaces the windows of all rows. `rows` is the size of the map.
    pub async fn start_backfill(
        &self,
        map: &str,
        features: Vec<String>,
        recompute: bool,
        rows: u64,
        by: Option<UserId>,
    ) -> Result<JobId> {
        self.propose_job(Command::StartBackfill {
            map: map.to_owned(),
            features,
            recompute,
            rows,
            at: self.time_of_day(),
            by,
        })
        .await
    }

    /// Starts a job that updates each stored row of a map that satisfies the condition, exactly once. `rows` is the size of the map.
    /// A repeated `request_id` gives the first job.
    pub async fn start_update(
        &self,
        map: &str,
        (update, decides_again): (RowUpdate, bool),
        condition: Option<String>,
        rows: u64,
        request_id: Option<u64>,
        by: Option<UserId>,
    ) -> Result<JobId> {
        let at = self.cluster_time().known()?;
        UpdatePlan::compile(self.catalog().map(map)?, &update, decides_again, condition.as_deref(), at)?;
        self.propose_job(Command::StartUpdate {
            map: map.to_owned(),
            update,
            decides_again,
            condition,
            rows,
            at,
            request_id,
            by,
        })
        .await
    }

    async fn propose_job(&self, command: Command) -> Result<JobId> {
        match self.propose(command).await? {
            Response::Job { id, .. } => Ok(id),
            other => Err(Error::internal(format!("expected a job from the control group, got {other:?}"))),
        }
    }

    /// Pauses a job.
    pub async fn pause_job(&self, job: JobId) -> Result<()> {
        self.propose(Command::PauseJob { job, at: self.time_of_day() }).await.map(drop)
    }

    /// Resumes a paused job.
    pub async fn resume_job(&self, job: JobId, by: Option<UserId>) -> Result<()> {
        self.propose(Command::ResumeJob { job, at: self.time_of_day(), by }).await.map(drop)
    }

    /// Cancels a job. Its writes remain. `tally` has the final counts of a paused update.
    pub async fn cancel_job(&self, job: JobId, tally: Option<JobTally>) -> Result<()> {
        self.propose(Command::CancelJob { job, tally, at: self.time_of_day() }).await.map(drop)
    }
}
