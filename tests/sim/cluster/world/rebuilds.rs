//! An operator rebuilds the live windows of the purchases: now and then during the storm, and after it if it
//! had none or has lost entries. The same goes for the visits, if they have an archive.

use embergrid_catalog::{Command, JobTask, NewJob, RebuildScope};

use super::{super::clock, World};
use crate::{grid, purchases, visits};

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
        let name = if self.plan.archive { visits::MAP } else { purchases::MAP };
        let map = &self.view.maps[&grid::map_id(&self.view, name)];
        let scope = RebuildScope::new(map.plans().map(|(id, _)| id).collect(), &[]);
        let task = JobTask::Rebuild { entities: Vec::new(), scope, force: self.dice.percent(80) };
        self.order(Command::StartJob(NewJob::new(name, task, clock::elapsed(self.now_us))));
    }
}
