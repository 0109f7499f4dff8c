//! Backfills: an operator starts them, and passes run their seed and their replay.

use std::sync::Arc;

use embergrid_api::report::job::JobState;
use embergrid_catalog::{Command, Job, JobTask, Map, NewJob};
use embergrid_types::{NodeId, PartitionId};

use super::{
    super::{clock, events::Event, oracle::Verdict},
    World,
};
use crate::{orders, payments, purchases, visits};

impl World {
    /// The unfinished backfill.
    pub(super) fn backfill_job(&self) -> Option<&Arc<Job>> {
        self.control.latest().jobs().find(|job| job.is_backfill() && !job.state.is_over())
    }

    /// Whether a map needs a backfill, or has one under way.
    pub(super) fn lacks_replay(&self) -> bool {
        self.backfill_job().is_some() || self.has_unready_series() || self.oracles.awaits_replay()
    }

    fn has_unready_series(&self) -> bool {
        let catalog = self.control.latest();
        if let Ok(map) = catalog.map(payments::MAP) {
            return payments::stages(map) > 1 && !self.is_backfilled(map);
        }
        if let Ok(map) = catalog.map(orders::MAP) {
            return orders::copies(map) > 0 && !self.is_backfilled(map);
        }
        let name = if self.plan.archive { visits::MAP } else { purchases::MAP };
        catalog.map(name).is_ok_and(|map| map.enrichment.ready < map.level())
    }

    /// Whether a job has filled in all features that were added to a map.
    fn is_backfilled(&self, map: &Map) -> bool {
        let task = JobTask::Backfill { features: map.features_added(None), recompute: false };
        self.control.latest().jobs().any(|job| job.task == task && job.state == JobState::Done)
    }

    /// Starts a backfill now and then, and whenever one is needed. Some seeds also recompute.
    pub(super) fn start_backfill(&mut self) {
        let is_due = self.backfill_job().is_none()
            && if self.is_calm {
                self.lacks_replay()
            } else {
                self.has_unready_series() || self.plan.context && self.dice.percent(1)
            };
        if is_due {
            let map = if self.plan.context {
                purchases::MAP
            } else if self.plan.upstream {
                orders::MAP
            } else if self.plan.archive {
                visits::MAP
            } else {
                payments::MAP
            };
            let recompute = self.plan.context && self.seed.is_multiple_of(3) && self.dice.percent(50);
            let features = self.control.latest().map(map).unwrap().features_added(None);
            let task = JobTask::Backfill { features, recompute };
            self.order(Command::StartJob(NewJob::new(map, task, clock::elapsed(self.now_us))));
        }
    }

    pub(super) fn primary_node(&self, partition: PartitionId) -> Option<NodeId> {
        self.control.latest().configuration(partition)?.primary_node()
    }

    /// The jobs other than updates take their next step in a partition.
    pub(super) fn run_jobs(&mut self, partition: PartitionId) -> Verdict {
        if partition.0 == 0 {
            // The copies that the storm has not added come after it.
            if self.is_calm {
                self.add_copy();
            }
            self.start_backfill();
            self.start_rebuild_at_times();
        }
        // A rebuild takes many more steps.
        let most_us = self.dice.one_of(&[1_000, 20_000, if self.is_rebuilding() { 40_000 } else { 200_000 }]);
        let pause_us = self.dice.between(100, most_us);
        self.after(pause_us, Event::Backfill(partition));
        let jobs =
            self.control.latest().jobs().filter(|job| !job.is_update() && !self.has_pass(job, partition));
        for job in Vec::from_iter(jobs.cloned()) {
            self.begin_job_pass(job, partition);
        }
        self.poll_passes(|job, partitions| !job.is_update() && partitions.contains(&partition))
    }
}
