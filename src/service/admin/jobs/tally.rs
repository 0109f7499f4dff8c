//! Collects the exact row counts of a paused update job, to show them or to keep them when it is cancelled.
//!
//! The catalog has only the counts of the partitions that have finished, so the primaries of the others are
//! asked for theirs.

use embergrid_api::report::job::JobState;
use embergrid_catalog::{Job, JobTally};
use embergrid_net::Net;
use embergrid_node::runtime::Grid;
use embergrid_types::{JobId, PartitionId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::peers::gather::{self, PartitionRequest, Parts, gather};

/// Asks the primaries for their row counts of this job.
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

/// The job's counts, including those of its unfinished partitions. Returns `None` for a job that is no paused
/// update, and also if a partition does not answer, because it must still be possible to show and cancel the
/// job.
pub(crate) async fn of_paused_update(grid: &Grid, job: &Job) -> Option<JobTally> {
    if !job.is_update() || job.state != JobState::Paused {
        return None;
    }

    let mut tally = job.tally;
    let unfinished: Vec<_> = grid.partitions().filter(|partition| !job.is_finished(*partition)).collect();
    let gathered = gather(grid, &TallyOf(job.id), unfinished, |_, part| tally += part).await;
    if let Err(error) = gathered {
        tracing::warn!(job = %job.id, %error, "the counts of a job omit its unfinished partitions");
        return None;
    }
    Some(tally)
}

/// Registers the handler for the [`TallyOf`] requests of other nodes.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<TallyOf>(grid, net);
}
