//! Reports finished partitions to the control group.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::runtime::Grid;
use embergrid_base::types::{JobId, PartitionId};
use embergrid_core::catalog::{Catalog, Command, Job, JobPart};

/// Partitions that finish within this interval are reported together.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// A job, and one of its [rounds](Job::round).
pub(super) type Round = (JobId, u32);

/// Finished partitions, until the catalog shows them as such.
#[derive(Debug, Default)]
pub(super) struct Reports {
    waiting: Mutex<BTreeMap<Round, BTreeMap<PartitionId, JobPart>>>,
    added: Notify,
    hurry: Notify,
}

impl Reports {
    /// Queues the report of a finished partition.
    pub(super) fn add(&self, job: &Job, part: JobPart) {
        self.waiting.lock().entry((job.id, job.round)).or_default().insert(part.partition, part);
        self.added.notify_one();
    }

    /// Whether a partition is finished here, and its report is pending.
    pub(super) fn has(&self, job: &Job, partition: PartitionId) -> bool {
        self.waiting.lock().get(&(job.id, job.round)).is_some_and(|parts| parts.contains_key(&partition))
    }

    /// Sends the pending reports without delay, because no more are expected for now.
    pub(super) fn hurry(&self) {
        self.hurry.notify_one();
    }

    /// Drops the reports that the catalog already has, and those of jobs and rounds that are over.
    pub(super) fn settle(&self, catalog: &Catalog) {
        let mut waiting = self.waiting.lock();
        waiting.retain(|&(job, round), parts| {
            let Some(job) = catalog.job(job).ok().filter(|job| !job.state.is_over()) else { return false };
            if job.round != round {
                // This catalog may be older than the one that has begun the round.
                return job.round < round;
            }
            parts.retain(|partition, _| !job.is_finished(*partition));
            !parts.is_empty()
        });
    }

    fn commands(&self, grid: &Grid) -> Vec<Command> {
        let at = grid.time_of_day();
        let waiting = self.waiting.lock();
        let command = |(&(job, round), parts): (&Round, &BTreeMap<PartitionId, JobPart>)| {
            // The catalog keeps only one refusal per job.
            let mut refusal = parts.values().find_map(|part| part.refusal.clone());
            let part = |part: &JobPart| JobPart { refusal: refusal.take(), ..part.clone() };
            Command::JobProgress { job, round, finished: parts.values().map(part).collect(), at }
        };
        waiting.iter().map(command).collect()
    }

    /// Sends reports until the node shuts down.
    pub(super) async fn keep_reporting(&self, grid: &Grid) {
        loop {
            self.added.notified().await;
            tokio::select! {
                () = tokio::time::sleep(REPORT_EVERY) => {}
                () = self.hurry.notified() => {}
            }
            while let Err(error) = self.report(grid).await {
                tracing::warn!(%error, "failed to report the progress of a job");
                tokio::time::sleep(REPORT_EVERY).await;
            }
        }
    }

    /// Proposes the pending reports. They are idempotent: a partition counts once.
    async fn report(&self, grid: &Grid) -> embergrid_base::types::Result<()> {
        self.settle(&grid.catalog());
        for command in self.commands(grid) {
            grid.inner.control.propose(command).await?;
        }
        self.settle(&grid.catalog());
        Ok(())
    }
}
