//! The job that seeds the added series of sections, step by step as a node drives it (`node::runtime::job::seed`). A pass over a
//! partition that fails, is cancelled or loses its primary starts over.

use std::sync::Arc;

use embergrid_base::types::{Error, Incarnation, NodeId, PartitionId};
use embergrid_core::catalog::{Command, Job, JobPart, JobStage, JobTally};
use embergrid_core::partition::{AmendStep, JobBatch, JobWork, MapView, Origin, Outcome, Seed};
use embergrid_core::store::Reader;
use embergrid_core::worker::Input;

use super::super::clock;
use super::super::oracle::replicas;
use super::World;
use super::backfills::JOBS;

/// A pass over one partition.
pub(super) struct SeedPass {
    node: NodeId,
    incarnation: Incarnation,
    reader: Reader,
    map: Arc<MapView>,
    job: Job,
    pub(super) origin: Origin,
    /// The step that was asked last, and its answer.
    step: AmendStep,
    pub(super) answer: Option<Result<Outcome, Error>>,
    /// None until the rows are read.
    seed: Option<Seed>,
}

impl World {
    /// The job takes its next step in a partition, if it can.
    pub(super) fn seed(&mut self, partition: PartitionId) {
        let at = usize::from(partition.0);
        self.seed_passes[at] = match self.seed_passes[at].take() {
            Some(pass) => self.continue_seed(partition, pass),
            None => self.begin_seed(partition),
        };
    }

    fn begin_seed(&mut self, partition: PartitionId) -> Option<SeedPass> {
        let is_seed = |job: &&Job| job.replay().is_some_and(|replay| replay.stage == JobStage::Seed);
        let (node, job) = (self.primary_node(partition)?, self.backfill_job().filter(is_seed)?.clone());
        let map = self.view.maps[&job.map].clone();
        let process = self.machine(node).process.as_ref().filter(|_| job.is_open(partition))?;
        let pass = SeedPass {
            node,
            incarnation: process.setup.incarnation,
            reader: process.reader(partition).ok()?,
            map,
            job,
            origin: Origin { connection: JOBS, tag: self.scheduled },
            step: AmendStep::Barrier,
            answer: None,
            seed: None,
        };
        self.amend(partition, pass)
    }

    fn amend(&mut self, partition: PartitionId, pass: SeedPass) -> Option<SeedPass> {
        let batch =
            JobBatch { origin: pass.origin, map: pass.map.clone(), work: JobWork::Amend(pass.step.clone()) };
        self.machine(pass.node).process.as_mut()?.post(Input::Job(partition, batch));
        self.wake(pass.node);
        Some(pass)
    }

    fn continue_seed(&mut self, partition: PartitionId, mut pass: SeedPass) -> Option<SeedPass> {
        let is_there = self.machine(pass.node).incarnation() == Some(pass.incarnation);
        if !is_there || self.primary_node(partition) != Some(pass.node) || self.dice.percent(5) {
            self.seen.backfills_cut += 1;
            return None;
        }
        let Some(answer) = pass.answer.take() else { return Some(pass) };
        let outcome = answer.ok()?;
        pass.step = match (pass.step.clone(), &mut pass.seed) {
            (again, _) if !outcome.applied => again,
            (AmendStep::Barrier, None) => {
                let seed = self.read_seed(&pass)?;
                pass.seed.insert(seed).next_step().unwrap_or(AmendStep::Barrier)
            }
            (AmendStep::Rows(_), seed) => seed.as_mut()?.next_step().unwrap_or(AmendStep::Barrier),
            (AmendStep::Barrier, Some(_)) => AmendStep::Delivered(outcome.version?),
            (AmendStep::Delivered(_), _) => {
                let finished =
                    vec![JobPart { partition, tally: JobTally::default(), refusal: None, failure: None }];
                let (Job { id: job, round, .. }, at) = (pass.job, clock::elapsed(self.now_us));
                self.order(Command::JobProgress { job, round, finished, at });
                return None;
            }
        };
        self.amend(partition, pass)
    }

    fn read_seed(&mut self, pass: &SeedPass) -> Option<Seed> {
        let (rows, now_us) = (replicas::rows(&pass.reader, pass.map.map.id).ok()?, self.now_us);
        let machine = self.machine(pass.node);
        let now = machine.process.as_ref()?.now(&machine.clock, now_us);
        pass.reader.check(now.mono_us).ok()?;
        Some(Seed::new(pass.map.clone(), rows, &pass.map.map.features_added(None), now.wall.known().ok()?))
    }
}
