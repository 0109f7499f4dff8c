//! Erasures (rule 95): an operator erases cards and devices while they are in use, and recomputes or rebuilds
//! the windows meanwhile.

use std::sync::Arc;

use embergrid_catalog::{Command, Job, JobStage, JobTask, NewJob, RebuildScope};
use embergrid_definitions::erasure::Subjects;
use embergrid_types::PartitionId;

use super::{
    super::{
        clock,
        events::Event,
        oracle::{Verdict, erasures, replicas},
    },
    PARTITIONS, World,
};
use crate::{grid, visits};

impl World {
    /// The unfinished jobs on the visits.
    pub(super) fn jobs_on_visits(&self) -> Vec<Arc<Job>> {
        self.control
            .latest()
            .jobs()
            .filter(|job| job.map_name == visits::MAP && !job.state.is_over())
            .cloned()
            .collect()
    }

    pub(super) fn run_erasures(&mut self) -> Verdict {
        let pause_us = self.dice.between(1_000, 12_000);
        self.after(pause_us, Event::Erase);
        let jobs = self.jobs_on_visits();

        if !self.is_calm && self.dice.percent(8) && !self.waits_for_archive(&jobs) {
            self.start_on_visits(&jobs);
        }
        if self.plan.archive {
            self.show_nodes();
        }
        for job in jobs {
            self.note_erased(&job)?;
            for partition in (0..PARTITIONS).map(PartitionId) {
                if !self.has_pass(&job, partition) {
                    self.begin_job_pass(job.clone(), partition);
                }
            }
        }
        // Replays and rebuilds stand still for half of each second, so that erasures overtake them.
        let replays = self.is_calm || self.now_us % 1_000_000 < 500_000;
        self.poll_passes(|job, _| {
            !matches!(job.stage, JobStage::Replay | JobStage::RebuildContext) || replays
        })
    }

    /// An erasure of an archive takes long, and no row is recalled meanwhile. So the operator starts few.
    fn waits_for_archive(&mut self, running: &[Arc<Job>]) -> bool {
        let is_erasing = running.iter().any(|job| job.is_erasing());
        self.plan.archive && self.dice.below(if is_erasing { 300 } else { 30 }) > 0
    }

    fn start_on_visits(&mut self, running: &[Arc<Job>]) -> Option<()> {
        let at = clock::elapsed(self.now_us);
        if self.seed.is_multiple_of(3)
            && !self.plan.archive
            && running.iter().all(|job| job.erasure().is_some())
        {
            let ids =
                self.view.maps[&grid::map_id(&self.view, visits::MAP)].plans().map(|(id, _)| id).collect();
            let task = match self.seed.is_multiple_of(2) {
                true => JobTask::Backfill { features: Vec::new(), recompute: true },
                false => {
                    JobTask::Rebuild { entities: Vec::new(), scope: RebuildScope::new(ids, &[]), force: true }
                }
            };
            self.order(Command::StartJob(NewJob::new(visits::MAP, task, at)));
        } else if running.len() < 3 {
            let most_back = if self.plan.archive { self.dice.one_of(&[20, 200]) } else { 20 };
            let back = self.dice.below(most_back) as usize;
            let entities = self.oracles.erasures.visits.values().nth_back(back)?;
            let entity @ (kind, value) = self.dice.one_of(entities);
            let mut subjects = Subjects::default();
            subjects
                .add(self.control.latest().map(visits::MAP).ok()?.shape(), kind, &[value.to_string()])
                .unwrap();
            let request_id = Some(self.oracles.erasures.ask(entity));
            self.order(Command::StartJob(NewJob {
                request_id,
                ..NewJob::new(visits::MAP, subjects.into(), at)
            }));
        }
        Some(())
    }

    /// When the purge of an erasure begins, no row, no outbox and no file of an archive has its addresses.
    fn note_erased(&mut self, job: &Job) -> Verdict {
        let Some(request) = job.request_id else { return Ok(()) };
        if job.stage != JobStage::Purge {
            return Ok(());
        }

        let generations = self.control.latest().generations();
        if self.oracles.erasures.done.insert(request, generations.clone()).is_some() {
            return Ok(());
        }

        if self.plan.archive {
            self.check_erased_files()?;
        }

        let erased = self.oracles.erasures.erased(&generations);
        let mut rows = (0..PARTITIONS).flat_map(|at| &self.oracles.of(PartitionId(at)).timeline().rows);
        rows.try_for_each(|((table, _), record)| erasures::check(&erased, *table, record))
    }

    /// At the end, no row and no window state of any replica has an erased address.
    pub(super) fn check_erased(&mut self) -> Verdict {
        let Some(map) = self.view.maps.values().find(|map| map.map.name == visits::MAP) else {
            return Ok(());
        };

        let erased = self.oracles.erasures.erased(&self.control.latest().generations());
        if !erased.is_empty() {
            for core in (0..PARTITIONS).filter_map(|at| self.cores(PartitionId(at))).flatten() {
                for table in map.plans().map(|(id, _)| id.window_states()).chain([map.map.id]) {
                    replicas::rows(&core.reader(), table)?
                        .iter()
                        .try_for_each(|record| erasures::check(&erased, table, record))?;
                }
            }
        }

        self.seen.erased_addresses = erased.len() as u64;
        self.seen.erased_copies = self.oracles.erasures.erased_copies;
        Ok(())
    }
}
