//! What users ask of jobs.

use crate::runtime::Grid;
use embergrid_base::types::{Error, JobId, Result};
use embergrid_core::{
    catalog::{Command, Response},
    filter::RowFilter,
};

impl Grid {
    /// Begins to score the stored rows of a map, `rows` of them, that satisfy the condition.
    pub async fn start_job(
        &self,
        map: &str,
        binding: &str,
        condition: Option<&str>,
        rows: u64,
    ) -> Result<JobId> {
        let catalog = self.catalog();
        RowFilter::compile_at(catalog.map(map)?, condition, self.cluster_time())?;
        let command = Command::StartJob {
            map: map.to_owned(),
            binding: binding.to_owned(),
            condition: condition.map(str::to_owned),
            rows,
            at: self.time_of_day(),
        };
        self.propose_job(command).await
    }

    /// Begins to compute these rolling features for the stored rows of a map, `rows` of them.
    pub async fn start_backfill(&self, map: &str, features: Vec<String>, rows: u64) -> Result<JobId> {
        self.propose_job(Command::StartBackfill {
            map: map.to_owned(),
            features,
            rows,
            at: self.time_of_day(),
        })
        .await
    }

    async fn propose_job(&self, command: Command) -> Result<JobId> {
        match self.propose(command).await? {
            Response::Job { id, .. } => Ok(id),
            other => Err(Error::internal(format!("the control group started something else: {other:?}"))),
        }
    }

    /// Lets a job rest.
    pub async fn pause_job(&self, job: JobId) -> Result<()> {
        self.propose(Command::PauseJob { job, at: self.time_of_day() }).await.map(drop)
    }

    /// Lets a paused job go on.
    pub async fn resume_job(&self, job: JobId) -> Result<()> {
        self.propose(Command::ResumeJob { job, at: self.time_of_day() }).await.map(drop)
    }

    /// Ends a job; what it scored stays.
    pub async fn cancel_job(&self, job: JobId) -> Result<()> {
        self.propose(Command::CancelJob { job, at: self.time_of_day() }).await.map(drop)
    }
}
