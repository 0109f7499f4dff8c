//! A host: a clock of its own, and a worker with one partition.

use std::sync::Arc;

use embergrid_catalog::{Catalog, Configuration};
use embergrid_types::{Generation, Incarnation, NodeId, Now, PlacementVersion, Timestamp};

use super::PARTITION;
use crate::{
    partition::{Core, Frame, Limits, Timing, View, tests::bench::WALL},
    store::Reader,
    worker::{Effect, Input, Setup, Worker},
};

pub(crate) struct Host {
    pub(crate) node: NodeId,
    pub(crate) worker: Worker,
    /// The number of configurations that existed when it last received one.
    pub(crate) known: usize,
    /// Every reader that it ever had since it started.
    pub(crate) readers: Vec<Reader>,
    /// The catalog as far as it knows.
    pub(crate) view: Option<Arc<View>>,
    pub(crate) limits: Limits,
    /// Its clock goes so much faster, in millionths.
    pub(crate) drift: i64,
    /// And began so much earlier.
    pub(crate) ahead_us: u64,
    /// The time of day is off by so much.
    pub(crate) skew_ms: i64,
}

impl Host {
    pub(crate) fn new(node: NodeId, limits: Limits) -> Self {
        Host {
            node,
            worker: started(node, limits),
            known: 0,
            readers: Vec::new(),
            view: None,
            limits,
            drift: 0,
            ahead_us: 0,
            skew_ms: 0,
        }
    }

    pub(crate) fn core(&self) -> Option<&Core> {
        self.worker.core(PARTITION)
    }

    pub(crate) fn core_mut(&mut self) -> &mut Core {
        &mut self.worker.units[0].replica.as_mut().unwrap().core
    }

    /// Makes its future replicas retain only a few log entries.
    pub(crate) fn keep_short_log(&mut self) {
        self.limits.log_entries = 8;
        self.worker.setup.limits = self.limits;
    }

    pub(crate) fn mono_us(&self, now_us: u64) -> u64 {
        let drift_us = now_us as i64 * self.drift / 1_000_000;
        (self.ahead_us + now_us).saturating_add_signed(drift_us)
    }

    fn now(&self, now_us: u64) -> Now {
        let wall = Timestamp(WALL + now_us as i64 / 1_000 + self.skew_ms);
        Now { mono_us: self.mono_us(now_us), wall }
    }

    pub(crate) fn handle(&mut self, now_us: u64, input: Input, effects: &mut Vec<Effect>) {
        let now = self.now(now_us);
        if let Input::View(view) = &input {
            self.view = Some(view.clone());
        }
        self.worker.handle(now, input, effects);
    }

    /// Takes a frame without its sender's id, so no link is opened: these tests are about frames.
    pub(crate) fn handle_frame(&mut self, now_us: u64, frame: Frame, effects: &mut Vec<Effect>) {
        self.worker.handle_frame(self.now(now_us), frame, effects);
    }

    pub(crate) fn flush(&mut self, now_us: u64, effects: &mut Vec<Effect>) {
        let now = self.now(now_us);
        self.worker.flush(now, effects);
        self.worker.serve_feeds(now, effects);
    }

    /// Takes its outgoing frames.
    pub(crate) fn frames(&mut self) -> Vec<(NodeId, Frame)> {
        let mut sent = Vec::new();
        self.worker.frames.send(|to, _, frames| sent.extend(frames.map(|frame| (to, frame))));
        sent
    }

    /// It hears of a configuration, unless it knows a later one.
    pub(crate) fn configure(
        &mut self,
        now_us: u64,
        known: usize,
        configuration: &Configuration,
        view: &Arc<View>,
        effects: &mut Vec<Effect>,
    ) {
        if known <= self.known {
            return;
        }
        self.known = known;
        let view = self.view.get_or_insert_with(|| view.clone()).clone();
        self.handle(now_us, Input::View(view), effects);
        let placement = PlacementVersion(known as u64);
        let catalog = Catalog::placed(placement, vec![configuration.clone()]);
        self.handle(now_us, Input::Placement(Arc::new(catalog)), effects);
    }

    /// The process ends: everything is gone.
    pub(crate) fn crash(&mut self) {
        self.worker = started(self.node, self.limits);
        self.readers.clear();
    }

    pub(crate) fn generation(&self) -> Option<Generation> {
        self.core().map(|core| core.configuration().generation)
    }
}

/// A worker that holds nothing.
fn started(node: NodeId, limits: Limits) -> Worker {
    Worker::new(Setup {
        me: node,
        incarnation: Incarnation(1),
        number: 0,
        workers: 1,
        partitions: 1,
        limits,
        timing: Timing::default(),
        reports_commits: true,
        feed_steps: u64::MAX,
        seed: node.0,
    })
}
