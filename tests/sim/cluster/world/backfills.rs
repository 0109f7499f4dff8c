//! The job that backfills added features, step by step as a node drives it (`core::job::backfill`). A pass over
//! a partition that fails, is cancelled or loses its primary begins anew.

use std::sync::Arc;

use embergrid_base::types::{Error, Incarnation, NodeId, PartitionId, Seq};
use embergrid_core::partition::{BackfillStep, JobBatch, JobWork, MapView, Origin, Rebuild, WorkReply};
use embergrid_core::store::Reader;
use embergrid_core::worker::Input;

use super::super::events::Event;
use super::super::oracle::replicas;
use super::World;
use super::jobs::JOBS;
use crate::{grid, payments};

/// The job in one partition.
#[derive(Default)]
pub(super) struct Backfill {
    /// So many added stages are done.
    done: usize,
    pass: Option<Pass>,
}

struct Pass {
    node: NodeId,
    incarnation: Incarnation,
    reader: Reader,
    map: Arc<MapView>,
    origin: Origin,
    /// The step that was asked last, and its answer.
    step: BackfillStep,
    answer: Option<Result<WorkReply, Error>>,
    rebuild: Option<Rebuild>,
    /// Whether the last barrier has found all features ready.
    is_ready: bool,
}

impl World {
    /// Whether features were added that a partition has not got yet.
    pub(super) fn lacks_backfill(&self, partition: PartitionId) -> bool {
        let done = self.backfills[usize::from(partition.0)].done;
        self.control.latest().map(payments::MAP).is_ok_and(|map| 1 + done < payments::stages(map))
    }

    /// The job takes its next step, if it can.
    pub(super) fn backfill(&mut self, partition: PartitionId) {
        let at = usize::from(partition.0);
        let pass = self.backfills[at].pass.take();
        self.backfills[at].pass = match pass {
            Some(pass) => self.continue_pass(partition, pass),
            None => self.begin_pass(partition),
        };
        if partition.0 == 0 {
            self.start_backfill();
        }
        let most_us = self.dice.one_of(&[1_000, 20_000, 200_000]);
        let pause_us = self.dice.between(100, most_us);
        self.after(pause_us, Event::Backfill(partition));
    }

    pub(super) fn answer_job(&mut self, origin: Origin, answer: Result<WorkReply, Error>) {
        let mut passes = self.backfills.iter_mut().filter_map(|backfill| backfill.pass.as_mut());
        if let Some(pass) = passes.find(|pass| pass.origin == origin) {
            pass.answer = Some(answer);
        } else {
            self.answer_pass(origin, &answer);
        }
    }

    pub(super) fn primary_node(&self, partition: PartitionId) -> Option<NodeId> {
        self.control.latest().configuration(partition)?.primary_node()
    }

    fn begin_pass(&mut self, partition: PartitionId) -> Option<Pass> {
        let node = self.primary_node(partition).filter(|_| self.lacks_backfill(partition))?;
        let process = self.machine(node).process.as_ref()?;
        let pass = Pass {
            node,
            incarnation: process.setup.incarnation,
            reader: process.reader(partition).ok()?,
            map: self.view.maps[&grid::map_id(&self.view, payments::MAP)].clone(),
            origin: Origin { connection: JOBS, tag: self.scheduled },
            step: BackfillStep::Barrier,
            answer: None,
            rebuild: None,
            is_ready: false,
        };
        self.ask(partition, pass)
    }

    fn ask(&mut self, partition: PartitionId, pass: Pass) -> Option<Pass> {
        let work = JobWork::Backfill(pass.step.clone());
        let batch = JobBatch { origin: pass.origin, map: pass.map.clone(), work };
        self.machine(pass.node).process.as_mut()?.post(Input::Job(partition, batch));
        self.wake(pass.node);
        Some(pass)
    }

    fn continue_pass(&mut self, partition: PartitionId, mut pass: Pass) -> Option<Pass> {
        let is_there = self.machine(pass.node).incarnation() == Some(pass.incarnation);
        if !is_there || self.primary_node(partition) != Some(pass.node) || self.dice.percent(3) {
            self.seen.backfills_cut += 1;
            return None;
        }
        let Some(answer) = pass.answer.take() else { return Some(pass) };
        let outcome = answer.ok()?;
        pass.step = match pass.step {
            BackfillStep::Barrier => {
                (pass.rebuild, pass.is_ready) = (
                    Some(self.read_rows(partition, &pass, &outcome)?),
                    matches!(outcome, WorkReply::Backfill { is_ready: true, .. }),
                );
                self.rebuild(partition, &mut pass)?
            }
            BackfillStep::Activate => BackfillStep::Barrier,
            _ if !matches!(outcome, WorkReply::Amended { locked: 1.., .. }) => {
                self.rebuild(partition, &mut pass)?
            }
            again => again,
        };
        self.ask(partition, pass)
    }

    fn read_rows(&mut self, partition: PartitionId, pass: &Pass, barrier: &WorkReply) -> Option<Rebuild> {
        let WorkReply::Backfill { as_of, .. } = *barrier else { return None };
        let now_us = self.now_us;
        let rows = replicas::rows(&pass.reader, pass.map.map.id).ok()?;
        let window_states = replicas::rows(&pass.reader, pass.map.map.id.window_states()).ok()?;
        let machine = self.machine(pass.node);
        let now = machine.process.as_ref()?.now(&machine.clock, now_us);
        now.wall.known().ok()?;
        pass.reader.check(now.mono_us).ok()?;
        let generation = machine.process.as_ref()?.core(partition)?.position().generation;
        let timeline = self.oracles.timeline_mut(partition, generation);
        timeline.ledger.read_by_job(&timeline.payments(), Seq(as_of.0), now.wall);
        Some(Rebuild::new(pass.map.rolling.clone()?, rows, &window_states, as_of, now.wall))
    }

    /// The next step of a rebuild; none if the pass is done.
    fn rebuild(&mut self, partition: PartitionId, pass: &mut Pass) -> Option<BackfillStep> {
        let (rebuild, map) = (pass.rebuild.as_mut()?, &pass.map.map);
        if !pass.is_ready {
            return rebuild.window_states().or(Some(BackfillStep::Activate));
        }
        let added = map.features_added(None);
        let columns: Vec<usize> = added.iter().filter_map(|name| map.schema()?.column(name)).collect();
        let step = rebuild.rows(&columns);
        if step.is_none() {
            self.backfills[usize::from(partition.0)].done = payments::stages(map) - 1;
        }
        step
    }
}
