//! An operator rebuilds the live windows of the purchases: now and then during the storm, and after it if it
//! had none or has lost entries.

use embergrid_catalog::{Command, JobTask, NewJob, RebuildScope};

use super::{super::clock, World};
use crate::{grid, purchases};

impl World {
    pub(super) fn is_rebuilding(&self) -> bool {
        self.control.latest().jobs().any(|job| job.is_rebuild() && !job.state.is_over())
    }

    /// Half of the seeds have none, because a rebuild also repairs the effects of faults in other rules.
    pub(super) fn start_rebuild_at_times(&mut self) {
        if self.plan.context
            && self.seed % 4 >= 2
            && !self.is_calm
            && !self.is_rebuilding()
            && self.dice.percent(10)
        {
            self.start_rebuild();
        }
    }

    pub(super) fn start_rebuild(&mut self) {
        let map = &self.view.maps[&grid::map_id(&self.view, purchases::MAP)];
        let scope = RebuildScope::new(map.plans().map(|(id, _)| id).collect(), &[]);
        let task = JobTask::Rebuild { entities: Vec::new(), scope, force: self.dice.percent(80) };
        self.order(Command::StartJob(NewJob::new(purchases::MAP, task, clock::elapsed(self.now_us))));
    }
}
