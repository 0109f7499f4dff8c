//! Runs with connectors. Each node runs the tasks that its catalog places on it, as `connectors::supervisor`
//! does, and may be late in stopping them.
//!
//! - [`source`], [`sink`]: the tasks, around the real `SourceReader` and `SinkWriter`;
//! - [`calls`]: the calls of a source to the primaries;
//! - [`upstream`]: the pace of a table whose rows keep changing, and the copies of its features;
//! - [`retry`]: retries of dead letters;
//! - [`checks`]: what the oracles are shown.

mod calls;
mod checks;
mod retry;
mod sink;
mod source;
mod upstream;

use std::{collections::BTreeMap, sync::Arc};

use embergrid_catalog::{Catalog, Command, ConnectorCommand, RunState};
use embergrid_types::{Incarnation, NodeId};

pub(super) use self::calls::CONNECTORS;
use self::{sink::SinkTask, source::SourceTask};
use super::World;
use crate::{
    cluster::{
        control::{Asked, Asker},
        events::{Event, Inner},
        oracle::Verdict,
        process::Process,
        target::{Guard, Target},
        topic::Topic,
        upstream::Upstream,
    },
    orders::Setup,
    readings::{SINKS, SOURCE},
};

/// The pause before a task starts again.
const RETRY_US: u64 = 100_000;

/// The tasks of all nodes, and the systems that they read and write.
pub(in crate::cluster) struct Connectors {
    pub(in crate::cluster) topic: Topic,
    /// The choices of a run with `--upstream`.
    setup: Option<Setup>,
    /// The table whose changes the topic has in such a run, from the first change on.
    upstream: Option<Upstream>,
    /// Since when all of its records have been applied.
    settled_us: Option<u64>,
    /// In the order of [`SINKS`].
    targets: [Target; SINKS.len()],
    hosts: BTreeMap<NodeId, Host>,
    /// By the tags of the calls that have no reply yet.
    callers: BTreeMap<u64, (NodeId, Incarnation)>,
}

impl Connectors {
    pub(super) fn new(setup: Option<Setup>) -> Self {
        Connectors {
            topic: Topic::default(),
            setup,
            upstream: None,
            settled_us: None,
            targets: [Guard::CompareAndSet, Guard::Fence].map(Target::new),
            hosts: BTreeMap::new(),
            callers: BTreeMap::new(),
        }
    }

    /// The running nodes start and stop no task before then.
    pub(in crate::cluster) fn delay_reviews(&mut self, until_us: u64) {
        self.hosts.values_mut().for_each(|host| host.review_us = Some(until_us));
    }
}

/// The tasks of one node.
#[derive(Default)]
struct Host {
    /// The catalog by which they were placed, and when it follows a later one.
    catalog: Arc<Catalog>,
    review_us: Option<u64>,
    source: Option<SourceTask>,
    sinks: [Option<SinkTask>; SINKS.len()],
}

impl World {
    /// Whether the topic is the change log of a table.
    pub(in crate::cluster) fn reads_table(&self) -> bool {
        self.control.latest().sources()[SOURCE].spec.table.is_some()
    }

    /// The topic gets records until the storm is over.
    pub(super) fn produce(&mut self) {
        if self.is_calm {
            return;
        }
        if let Some(setup) = self.connectors.setup {
            return self.change_upstream(setup);
        }
        let map = &self.view.maps[&self.sourced_map()].map;
        match self.reads_table() {
            true => self.connectors.topic.change_table(&mut self.dice, map, self.now_us),
            false => self.connectors.topic.produce(&mut self.dice, map, self.now_us),
        }
        let pause_us = self.dice.between(self.plan.pause_us / 4, self.plan.pause_us * 3 / 2);
        self.after(pause_us, Event::Produce);
    }

    /// The tasks of a node have a turn.
    pub(super) fn run_connectors(&mut self, node: NodeId) -> Verdict {
        let mut host = self.connectors.hosts.remove(&node).unwrap_or_default();
        self.review(node, &mut host);
        if let Some(task) = &mut host.source {
            self.run_source(node, task);
        }
        self.retry_letter(node);
        for task in host.sinks.iter_mut().flatten() {
            self.run_sink(node, task)?;
        }
        self.connectors.hosts.insert(node, host);
        let pause_us = self.dice.between(4_000, 30_000);
        self.within_after(node, pause_us, Inner::Connectors);
        Ok(())
    }

    /// Starts and stops tasks when the catalog has changed.
    fn review(&mut self, node: NodeId, host: &mut Host) {
        let catalog = self.process_of(node).catalog().clone();
        if Arc::ptr_eq(&catalog, &host.catalog) {
            return;
        }

        let due_us = *host.review_us.get_or_insert_with(|| {
            let is_slow = !self.is_calm && self.dice.percent(8);
            self.now_us + if is_slow { self.dice.below(1_000_000) } else { 0 }
        });
        if self.now_us < due_us {
            return;
        }

        let wanted = SourceTask::placed(&catalog, node);
        if wanted.as_ref().map(|task| &task.assignment) != host.source.as_ref().map(|task| &task.assignment) {
            host.source = wanted;
        }
        for (sink, running) in host.sinks.iter_mut().enumerate() {
            let wanted = SinkTask::placed(&catalog, sink, node);
            if wanted.as_ref().map(|task| task.id) != running.as_ref().map(|task| task.id)
                && let Some(mut outdated) = std::mem::replace(running, wanted)
            {
                self.end_attempt(&mut outdated);
            }
        }

        host.catalog = catalog;
        host.review_us = None;
    }

    /// The tasks end with their process.
    pub(in crate::cluster) fn end_connectors(&mut self, node: NodeId) {
        let host = self.connectors.hosts.remove(&node).unwrap_or_default();
        host.sinks.into_iter().flatten().for_each(|mut task| self.end_attempt(&mut task));
    }

    /// The operator resumes the connectors that are paused or have failed.
    pub(in crate::cluster) fn resume_connectors(&mut self) {
        let catalog = self.control.latest().clone();
        let connectors = SINKS.into_iter().chain([SOURCE]).filter_map(|name| catalog.connector(name).ok());
        for connector in connectors.filter(|connector| connector.state != RunState::Running) {
            self.order(Command::Connector(ConnectorCommand::Resume {
                id: connector.id,
                skip: false,
                adopter: None,
            }));
        }
    }

    /// A task proposes a command. It learns of the outcome only through its node's catalog.
    fn propose_as_task(&mut self, node: NodeId, command: ConnectorCommand) {
        self.propose(Asked { by: Asker::Connector(node), command: Command::Connector(command) });
    }

    /// The process of a node whose task is running.
    pub(super) fn process_of(&self, node: NodeId) -> &Process {
        self.machines[node.0 as usize - 1].process.as_ref().unwrap()
    }

    fn mono_us(&self, node: NodeId) -> u64 {
        self.machines[node.0 as usize - 1].clock.mono_us(self.now_us)
    }
}
