//! The backfills of the map with context, and their replay, step by step as a node drives it (`node::runtime::job::replay`). A pass
//! that fails, is cancelled or loses its primary starts over.

use std::sync::Arc;

use embergrid_base::types::{Error, Incarnation, MapId, NodeId, PartitionId, Timestamp};
use embergrid_core::catalog::{Command, Job, JobPart, JobStage};
use embergrid_core::partition::{
    AmendStep, JobBatch, JobWork, MapView, Origin, Outcome, ReplayMode, ReplayResults, ReplayStatus,
    WindowReplay,
};
use embergrid_core::store::Record;
use embergrid_core::worker::Input;

use super::super::clock;
use super::super::oracle::replicas;
use super::backfills::JOBS;
use super::{PARTITIONS, World};
use crate::purchases;

/// The budgets of replays, in bytes. The small ones force several passes.
const BUDGETS: [usize; 3] = [16 << 10, 64 << 10, usize::MAX];

/// The replay of one partition.
pub(super) struct ReplayPass {
    primary: (NodeId, Incarnation),
    map: Arc<MapView>,
    job: Job,
    pub(super) origin: Origin,
    /// The step that was asked last, and its answer.
    step: AmendStep,
    pub(super) answer: Option<Result<Outcome, Error>>,
    /// None until the rows are read.
    results: Option<ReplayResults>,
}

impl World {
    /// The unfinished backfill of the purchases.
    pub(super) fn backfill_job(&self) -> Option<&Job> {
        self.control.latest().jobs().map(|job| &**job).find(|job| job.is_backfill() && !job.state.is_over())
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
            let (map, at) = (purchases::MAP.to_owned(), clock::elapsed(self.now_us));
            self.order(Command::StartBackfill { map, features, recompute, rows: 0, at, by: None });
        }
    }

    /// The replay takes its next step in a partition, if it can.
    pub(super) fn replay(&mut self, partition: PartitionId) -> Option<()> {
        let pass = self.replay_passes[usize::from(partition.0)].take();
        let is_replay = |job: &&Job| job.replay().is_some_and(|replay| replay.stage == JobStage::Replay);
        let job = self.backfill_job().filter(is_replay).filter(|job| job.is_open(partition))?.clone();
        let node = self.primary_node(partition)?;
        let primary = (node, self.machine(node).incarnation()?);
        self.oracles.note_replay(&job, self.now_us);
        let pass = match pass
            .filter(|pass| (pass.primary, pass.job.id) == (primary, job.id) && !self.dice.percent(3))
        {
            Some(pass) if pass.answer.is_none() => pass,
            Some(pass) => self.continue_replay(partition, pass)?,
            None => {
                let (map, origin) =
                    (self.view.maps[&job.map].clone(), Origin { connection: JOBS, tag: self.scheduled });
                let pass = ReplayPass {
                    primary,
                    map,
                    job,
                    origin,
                    step: AmendStep::Barrier,
                    answer: None,
                    results: None,
                };
                self.submit_replayed(partition, pass)?
            }
        };
        self.replay_passes[usize::from(partition.0)] = Some(pass);
        Some(())
    }

    fn submit_replayed(&mut self, partition: PartitionId, pass: ReplayPass) -> Option<ReplayPass> {
        let batch =
            JobBatch { origin: pass.origin, map: pass.map.clone(), work: JobWork::Amend(pass.step.clone()) };
        self.machine(pass.primary.0).process.as_mut()?.post(Input::Job(partition, batch));
        self.wake(pass.primary.0);
        Some(pass)
    }

    fn continue_replay(&mut self, partition: PartitionId, mut pass: ReplayPass) -> Option<ReplayPass> {
        let outcome = pass.answer.take()?.ok()?;
        if !outcome.applied {
            return self.submit_replayed(partition, pass);
        }
        let Some(results) = &mut pass.results else {
            // The rows are stored in a later step, so that writes come between.
            let results = Some(self.compute_replay(partition, &pass, &outcome)?);
            return Some(ReplayPass { results, answer: Some(Ok(outcome)), ..pass });
        };
        if results.next_lookups().is_some() {
            pass.step = results.step(&[]).ok()?;
            return self.submit_replayed(partition, pass);
        }
        let finished = vec![JobPart { partition, tally: results.counts.tally, refusal: None, failure: None }];
        let (Job { id: job, round, .. }, at) = (pass.job, clock::elapsed(self.now_us));
        self.order(Command::JobProgress { job, round, finished, at });
        None
    }

    fn compute_replay(
        &mut self,
        partition: PartitionId,
        pass: &ReplayPass,
        barrier: &Outcome,
    ) -> Option<ReplayResults> {
        let read = (0..PARTITIONS).map(|at| self.read_leased(PartitionId(at), pass.job.map));
        let mut others: Vec<_> = read.collect::<Option<_>>()?;
        let (rows, now) = others.remove(usize::from(partition.0));
        let mode = if pass.job.replay()?.recompute { ReplayMode::Recompute } else { ReplayMode::Fill };
        let mut replay = WindowReplay::new(pass.map.clone(), mode, self.dice.one_of(&BUDGETS)).unwrap();
        replay.add_partition(rows, barrier.version?, now);
        loop {
            match replay.advance() {
                ReplayStatus::Working => {}
                ReplayStatus::NeedsEvents => {
                    for (rows, _) in &others {
                        replay.add_page(&replay.query().page(&pass.map, rows, 0).ok()?);
                    }
                }
                ReplayStatus::Done => return replay.into_results().pop(),
            }
        }
    }

    /// The rows of a map at the primary of a partition, and its cluster time.
    fn read_leased(&mut self, partition: PartitionId, map: MapId) -> Option<(Vec<Record>, Timestamp)> {
        let (node, now_us) = (self.primary_node(partition)?, self.now_us);
        let machine = self.machine(node);
        let process = machine.process.as_ref()?;
        let (reader, now) = (process.reader(partition).ok()?, process.now(&machine.clock, now_us));
        reader.check(now.mono_us).ok()?;
        Some((replicas::rows(&reader, map).ok()?, now.wall.known().ok()?))
    }
}
