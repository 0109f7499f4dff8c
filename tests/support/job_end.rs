//! Waits for the end of a job, also while nodes are killed.

use embergrid_client::{
    Client,
    report::job::{Job, JobState},
};

use super::nodes::soon;

pub(crate) async fn over(client: &Client, job: u32) -> Job {
    soon(async {
        loop {
            // Whoever is asked may just have been killed.
            if let Ok(job) = client.job(job).await
                && job.state != JobState::Running
            {
                return job;
            }
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    })
    .await
}
