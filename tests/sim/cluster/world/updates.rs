//! Update jobs and scoring jobs: an operator starts, pauses and cancels them.

use std::sync::Arc;

use embergrid_api::report::job::JobState;
use embergrid_catalog::{Command, Job, JobChange, JobStage};
use embergrid_types::PartitionId;

use super::{
    super::{events::Event, oracle::Verdict},
    PARTITIONS, World,
};
use crate::{chain, grid, processors};

fn is_operated(job: &Job) -> bool {
    matches!(job.stage, JobStage::Update | JobStage::Score)
}

impl World {
    pub(super) fn operated_jobs(&self) -> Vec<Arc<Job>> {
        self.control.latest().jobs().filter(|job| is_operated(job) && !job.state.is_over()).cloned().collect()
    }

    /// The operator and every pass take their next step.
    pub(super) fn run_updates(&mut self) -> Verdict {
        let pause_us = self.dice.between(1_000, 20_000);
        self.after(pause_us, Event::Update);
        let jobs = self.operated_jobs();
        if let Some(command) = self.next_command(&jobs) {
            self.order(command);
        }
        let partition = PartitionId(self.dice.below(PARTITIONS.into()) as u16);
        for job in jobs {
            if !self.has_pass(&job, partition) || self.dice.percent(20) {
                self.begin_job_pass(job, partition);
            }
        }
        self.poll_passes(|job, _| is_operated(job))
    }

    fn next_command(&mut self, jobs: &[Arc<Job>]) -> Option<Command> {
        let at = Default::default();
        let chosen = jobs.get(self.dice.below(jobs.len().max(2) as u64) as usize);
        Some(match (chosen.map(|job| (job.id, job.state)), self.dice.below(200)) {
            (Some((job, JobState::Paused)), ..20) => Command::Job(job, JobChange::Resume(None), at),
            _ if self.is_calm => return None,
            (None, ..10) => {
                self.last_update_step += 1;
                processors::start_job(
                    self.dice.one_of(&processors::MAPS),
                    self.last_update_step,
                    self.dice.percent(40),
                )
            }
            (None, 10..17) => processors::start_scoring(self.dice.one_of(&[grid::LATER, chain::MAP])),
            (Some((job, _)), 0) => Command::Job(job, JobChange::Cancel(None), at),
            (Some((job, _)), 1..5) => Command::Job(job, JobChange::Pause(None), at),
            _ => return None,
        })
    }
}
