//! Jobs: long computations that run in the background of the cluster.

use super::{Client, Map, unary::Effect};
use crate::wire::v1;
use embergrid_base::types::Result;

/// The options of a job that scores stored rows.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScoreJobOptions {
    /// Also replaces the scores behind decisions, which are then lost. It requires the grant `read` on the map.
    pub include_decided: bool,
}

impl Client {
    /// Starts a job that scores the stored rows of a map with a binding: those that satisfy the condition, or all. The scores behind
    /// decisions stay.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(client: embergrid_client::Client) -> embergrid_client::Result<()> {
    /// let mut job = client.start_job("payments", "fraud", Some("fraud IS NULL")).await?;
    /// while job.state == "running" {
    ///     tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    ///     job = client.job(job.job).await?;
    /// }
    /// println!("{}: {} of {} rows scored", job.state, job.done, job.total);
    /// # Ok(()) }
    /// ```
    pub async fn start_job(
        &self,
        map: &str,
        binding: &str,
        condition: Option<&str>,
    ) -> Result<v1::JobDescription> {
        self.start_job_with(map, binding, condition, ScoreJobOptions::default()).await
    }

    /// [`start_job`](Self::start_job) with options.
    pub async fn start_job_with(
        &self,
        map: &str,
        binding: &str,
        condition: Option<&str>,
        options: ScoreJobOptions,
    ) -> Result<v1::JobDescription> {
        let request = v1::StartJobRequest {
            map: map.to_string(),
            binding: binding.to_string(),
            r#where: condition.map(ToString::to_string),
            include_decided: options.include_decided,
            ..Default::default()
        };
        self.request_job(request).await
    }

    pub(super) async fn request_job(&self, request: v1::StartJobRequest) -> Result<v1::JobDescription> {
        // A repeated backfill joins the first, or finds its work done.
        let is_idempotent = request.backfill || request.recompute || request.request_id.is_some();
        let effect = if is_idempotent { Effect::Idempotent } else { Effect::Once };
        self.admin("StartJob", effect, request).await
    }

    /// The latest jobs, oldest first.
    pub async fn jobs(&self) -> Result<Vec<v1::JobDescription>> {
        let listed: v1::ListJobsReply =
            self.admin("ListJobs", Effect::Idempotent, v1::ListJobsRequest {}).await?;
        Ok(listed.jobs)
    }

    /// The progress of a job.
    pub async fn job(&self, job: u32) -> Result<v1::JobDescription> {
        self.admin("DescribeJob", Effect::Idempotent, v1::DescribeJobRequest { job }).await
    }

    /// Pauses a job.
    pub async fn pause_job(&self, job: u32) -> Result<v1::JobDescription> {
        self.admin("PauseJob", Effect::Once, v1::PauseJobRequest { job }).await
    }

    /// Resumes a paused job.
    pub async fn resume_job(&self, job: u32) -> Result<v1::JobDescription> {
        self.admin("ResumeJob", Effect::Once, v1::ResumeJobRequest { job }).await
    }

    /// Cancels a job. The scores that it stored are kept.
    pub async fn cancel_job(&self, job: u32) -> Result<v1::JobDescription> {
        self.admin("CancelJob", Effect::Once, v1::CancelJobRequest { job }).await
    }
}

impl Map {
    /// Starts a job that computes the features which were added to the map, and replays and scores the rows that were loaded as
    /// history. If one is under way, it is returned, and covers the rows that were loaded until now.
    pub async fn start_backfill(&self) -> Result<v1::JobDescription> {
        self.request_backfill(false).await
    }

    /// Starts a backfill that also replaces the windows of all rows, served ones included, with those of a replay of the map's
    /// rows in time order. Lookups, scores and live window states stay.
    ///
    /// # Errors
    /// `invalid` if the map has no windows; `conflict` if `ttl`, `max_idle` or eviction may have removed rows. The job fails before
    /// it replaces anything if a row has an expiry of its own.
    pub async fn start_recompute(&self) -> Result<v1::JobDescription> {
        self.request_backfill(true).await
    }

    async fn request_backfill(&self, recompute: bool) -> Result<v1::JobDescription> {
        let request = v1::StartJobRequest {
            map: self.name(),
            backfill: !recompute,
            recompute,
            expected: self.expected(),
            ..Default::default()
        };
        self.client().request_job(request).await
    }
}
