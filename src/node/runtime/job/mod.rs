//! Runs [jobs](embergrid_core::job), the computations over stored rows: every node processes the partitions
//! that it leads.
//!
//! [`driver`] schedules the work, [`host`] gives it access to the node, and [`remote`] carries its calls to
//! other nodes.

mod backtest;
mod backtest_sums;
mod driver;
mod host;
mod query_host;
mod remote;
mod schedule;
mod scratch;

use std::sync::Arc;

pub(super) use driver::run;
use embergrid_catalog::{Command, JobChange, JobTally};
use embergrid_core::{
    partition::{Barrier, JobPosition, JobWork, WorkReply},
    store::Reader,
};
use embergrid_types::{Error, JobId, MapId, PartitionId, Result};
pub(super) use remote::{JobCall, answer, ask};
pub(super) use schedule::start_scheduled;

use super::{Grid, shared::Shared};

impl Grid {
    /// Changes a job in the catalog.
    pub async fn change_job(&self, job: JobId, change: JobChange) -> Result<()> {
        self.propose(Command::Job(job, change, self.time_of_day())).await.map(drop)
    }

    /// Hands work on a map to a partition that this node leads, once.
    pub async fn submit_work(&self, map: MapId, partition: PartitionId, work: JobWork) -> Result<WorkReply> {
        let map = self.view().maps.get(&map).cloned().ok_or_else(unknown_map)?;
        self.inner.shared.submit_work(partition, map, work).await
    }

    /// Runs a future as a job's stage is run: at low priority, and giving way to live requests between two
    /// polls. It must yield about once a millisecond.
    pub async fn run_in_background<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Result<T> {
        driver::on_pool(self, future).await
    }

    /// The committed counts of an unfinished update in a partition that this node leads.
    ///
    /// # Errors
    /// `unavailable` while a batch of the job is under way there.
    pub async fn update_tally(&self, job: JobId, partition: PartitionId) -> Result<JobTally> {
        let map = self.catalog().job(job)?.map;
        let reader = self.inner.shared.tenure(partition)?;
        self.submit_work(map, partition, JobWork::Barrier(Barrier::Idle(job))).await?;
        Ok(JobPosition::read(&reader, job, || self.mono_us())?.tally)
    }
}

fn unknown_map() -> Error {
    Error::unavailable("this node does not know the map yet")
}

impl Shared {
    /// Returns a reader of a partition for the current tenure: the period in which this node remains its
    /// primary.
    pub(super) fn tenure(&self, partition: PartitionId) -> Result<Reader> {
        self.read(partition, |reader| Ok::<_, Error>(reader.clone()))
    }

    /// Runs `work` on the score pool, at low priority, as one slice of [background work](super::background).
    pub(super) async fn in_background<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let (sender, done) = tokio::sync::oneshot::channel();
        let shared = self.clone();
        self.pool.run_later(move || {
            let output = work();
            drop(sender.send((output, shared.pacer.offer_core())));
        });
        let (output, pause) = done.await.map_err(|_| Error::shutting_down())?;

        // The pause must not occupy a thread of the pool, which live writes may need.
        if let Some(pause) = pause {
            tokio::time::sleep(pause).await;
        }
        Ok(output)
    }
}
