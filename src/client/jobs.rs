//! Starts and inspects jobs: long computations over stored rows, which run in the background of the cluster.
//! A scoring job runs a *binding* (a model that is attached to a map) on rows that are stored already. A
//! *backfill* computes what those rows lack, such as features that were added later.

use embergrid_api::{
    admin::{GetJob, ListJobs, StartBackfill, StartScoring},
    report::job::Job,
};
use embergrid_types::Result;

use super::{Client, Map, Sql};

impl Client {
    /// Starts a job that scores the stored rows of a map with a binding. It scores the rows that satisfy the
    /// condition, or all rows. It does not replace a score that a stored decision is based on.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(client: embergrid_client::Client) -> embergrid_client::Result<()> {
    /// let mut job =
    ///     client.start_job("payments", "fraud", embergrid_client::Sql::new("fraud IS NULL")).await?;
    /// while !job.state.is_over() {
    ///     tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    ///     job = client.job(job.job).await?;
    /// }
    /// println!("{}: {:?} of {:?} rows scored", job.state, job.done, job.total);
    /// # Ok(()) }
    /// ```
    pub async fn start_job(
        &self,
        map: &str,
        binding: &str,
        condition: impl Into<Option<Sql>>,
    ) -> Result<Job> {
        let map = map.to_owned();
        let binding = binding.to_owned();
        let (condition, parameters) = Sql::split(condition.into());
        self.call(StartScoring { map, binding, condition, parameters, include_decided: false }).await
    }

    /// The latest jobs, oldest first.
    pub async fn jobs(&self) -> Result<Vec<Job>> {
        Ok(self.call(ListJobs {}).await?.jobs)
    }

    /// The progress of a job.
    pub async fn job(&self, job: u32) -> Result<Job> {
        self.call(GetJob { job }).await
    }
}

impl Map {
    /// Starts a backfill job. The job computes newly added features for stored rows. It also computes
    /// features and scores for rows that were loaded as history.
    ///
    /// If a backfill is already running, the call returns that job, which then includes all rows loaded so
    /// far.
    pub async fn start_backfill(&self) -> Result<Job> {
        self.request_backfill(false).await
    }

    /// Starts a backfill that also recomputes the window features of all rows, in the order of their event
    /// times. This includes rows that were served live, and lookups of another map's windows.
    ///
    /// The job does not change lookups of rows, scores, or the window state that live writes use. It also
    /// keeps a value whose window reaches back to an expired row.
    ///
    /// # Errors
    /// `invalid` if the map has no windows.
    pub async fn start_recompute(&self) -> Result<Job> {
        self.request_backfill(true).await
    }

    async fn request_backfill(&self, recompute: bool) -> Result<Job> {
        self.check_no_idempotency_key()?;
        let expected = self.expected().map(|map| (map.cluster, map.id));
        self.client().call(StartBackfill { map: self.name(), recompute, expected }).await
    }
}
