//! Runs jobs of the cluster to their end, for Python calls that wait for them. A *backfill* is the job that
//! computes added features, and scores the rows that were loaded as *history*: old rows, which are stored
//! first and get their features and scores later.

use std::time::Duration;

use embergrid_client::{
    Client, Error, Map, Result,
    report::job::{Job, JobState},
};

use crate::progress::{Progress, Step};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Starts a backfill, or joins the one that is running, and waits for it. With `recompute`, the job also
/// replaces the features that rows already have. If it has rejected rows, returns their number and the first
/// reason.
pub(crate) async fn run(
    client: &Client,
    map: &Map,
    recompute: bool,
    progress: &Progress,
) -> Result<Option<(u64, String)>> {
    let started = if recompute { map.start_recompute().await? } else { map.start_backfill().await? };
    let job = wait(client, started, progress).await?;

    let map = map.name();
    if job.state != JobState::Done {
        let reason = job.reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        let message = format!("the backfill of `{map}`, job {}, is {}{reason}", job.job, job.state);
        return Err(Error::conflict(message)
            .hint("the rows stay stored; `grid.jobs()` shows the jobs, and `grid.resume_job` resumes one"));
    }

    Ok(job.rejected.zip(job.rejection))
}

/// Polls a job until it has ended or is paused.
pub(crate) async fn wait(client: &Client, mut job: Job, progress: &Progress) -> Result<Job> {
    loop {
        // A job finishes no partition while it reads an archive, so the step shows that scan meanwhile.
        let done = job.archived_read.or(job.done);
        progress.report(Step { job: Some(job.job), done, total: job.archived_total.or(job.total) });
        if job.state != JobState::Running {
            return Ok(job);
        }

        tokio::time::sleep(POLL_INTERVAL).await;
        job = client.job(job.job).await?;
    }
}
