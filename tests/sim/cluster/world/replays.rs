//! The backfills of the map with context: an operator starts them, and passes run their seed and their replay.

use std::sync::Arc;

use embergrid_base::types::PartitionId;
use embergrid_core::catalog::{Command, Job, JobTask, NewJob};

use super::super::clock;
use super::super::oracle::Verdict;
use super::World;
use crate::purchases;

impl World {
    /// The unfinished backfill of the purchases.
    pub(super) fn backfill_job(&self) -> Option<&Arc<Job>> {
        self.control.latest().jobs().find(|job| job.is_backfill() && !job.state.is_over())
    }

    /// Whether the purchases need a backfill, or have one under way.
    pub(super) fn lacks_replay(&self) -> bool {
        self.backfill_job().is_some() || self.has_unready_series() || self.oracles.awaits_replay()
    }

    fn has_unready_series(&self) -> bool {
        self.control.latest().map(purchases::MAP).is_ok_and(|map| map.enrichment.ready < map.level())
    }

    /// Starts a backfill now and then, and whenever one is needed. Some seeds also recompute.
    pub(super) fn start_backfill(&mut self) {
        let is_due = self.plan.context
            && self.backfill_job().is_none()
            && if self.is_calm {
                self.lacks_replay()
            } else {
                self.has_unready_series() || self.dice.percent(1)
            };
        if is_due {
            let recompute = self.seed.is_multiple_of(3) && self.dice.percent(50);
            let features = self.control.latest().map(purchases::MAP).unwrap().features_added(None);
            let task = JobTask::Backfill { features, recompute };
            self.order(Command::StartJob(NewJob::new(purchases::MAP, task, clock::elapsed(self.now_us))));
        }
    }

    /// The jobs other than updates take their next step in a partition.
    pub(super) fn run_jobs(&mut self, partition: PartitionId) -> Verdict {
        let jobs =
            self.control.latest().jobs().filter(|job| !job.is_update() && !self.has_pass(job, partition));
        for job in Vec::from_iter(jobs.cloned()) {
            self.begin_job_pass(job, partition);
        }
        self.poll_passes(|job, partitions| !job.is_update() && partitions.contains(&partition))
    }
}
