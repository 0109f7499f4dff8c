//! The exact counts of a paused update job. The catalog has only those of its finished partitions.

use embergrid_api::report::job::JobState;
use embergrid_catalog::{Job, JobTally};
use embergrid_net::Net;
use embergrid_node::runtime::Grid;
use embergrid_types::{JobId, PartitionId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::peers::gather::{self, PartitionRequest, Parts, gather};

#[derive(Clone, Debug, Serialize, Deserialize)]
struct TallyOf(JobId);

impl PartitionRequest for TallyOf {
    const NAME: &'static str = "server.job_tally";
    type Part = JobTally;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<JobTally> {
        let tally = |partition| async move { (partition, grid.update_tally(self.0, partition).await) };
        join_all(partitions.into_iter().map(tally)).await
    }
}

/// Adds the positions in the unfinished partitions. None for any other job, and if a partition does not
/// answer: the job must still be shown and cancelled then.
pub(crate) async fn of_paused_update(grid: &Grid, job: &Job) -> Option<JobTally> {
    let mut tally = (job.is_update() && job.state == JobState::Paused).then_some(job.tally)?;
    let unfinished: Vec<_> = grid.partitions().filter(|partition| !job.is_finished(*partition)).collect();
    let gathered = gather(grid, &TallyOf(job.id), unfinished, |_, part| tally += part).await;
    gathered.inspect_err(|error| tracing::warn!(job = %job.id, %error, "the counts of a job omit its unfinished partitions")).ok()?;
    Some(tally)
}

/// Answers other nodes from now on.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<TallyOf>(grid, net);
}
