//! Connects a node's failure detector with its workers and its peers: heartbeats out, leases and placements
//! in.
//!
//! A lease for what a node holds alone counts only after the placement by which it was granted (protocol rule
//! 14): the effects come in an order in which the workers hear of the placement first.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_catalog::{
    Catalog, Command, Observations, supervisor,
    supervisor::{Beacon, Grant, Input, MemoryUse, ProposalId, Settings, Supervisor},
};
use embergrid_types::{Incarnation, NodeId, Now, PartitionId, Timestamp};
use serde::{Deserialize, Serialize};

use super::timekeeper::{ClockStatus, Offset, Reading, Timekeeper};

/// The interval of heartbeats, in microseconds: see [`Supervision::beacon`].
pub const BEACON_EVERY_US: u64 = 50_000;
/// The lifetime of a report of unserved partitions. It is repeated with every heartbeat.
const REPORT_US: u64 = 10 * BEACON_EVERY_US;

/// A one-way message between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "most messages are heartbeats")]
pub enum Message {
    /// A heartbeat, with the sender's time of day.
    Beacon(Beacon, Reading),
    /// The control leader's lease for what the receiver holds alone.
    Grant(Grant),
    /// The partitions that a primary does not serve at the moment.
    Unserved {
        /// The node of the primary.
        from: NodeId,
        /// The partitions.
        partitions: Vec<PartitionId>,
    },
}

impl Message {
    /// Whether that node may send it: none speaks for another.
    pub fn may_come_from(&self, node: NodeId) -> bool {
        match self {
            Message::Beacon(beacon, _) => beacon.from == node,
            Message::Unserved { from, .. } => *from == node,
            Message::Grant(_) => true,
        }
    }
}

/// An action that the caller carries out for the supervision.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "most effects are beacons")]
pub enum Effect {
    /// Hand the placement to every worker, before anything that comes after it.
    Placement(Arc<Catalog>),
    /// Hand the lease to every worker.
    Lease {
        /// Its end, on the clock of `mono_us`.
        until_us: u64,
    },
    /// Tell every worker which nodes have reached their memory limit.
    Full(Arc<BTreeSet<NodeId>>),
    /// Tell every worker whose disks are full.
    FullDisks(Arc<BTreeSet<NodeId>>),
    /// Report that the wall clock has stepped against the monotonic one.
    ClockStepped {
        /// By how much; negative if back.
        ms: i64,
    },
    /// Send a message to another node. It may be lost.
    Send {
        /// The node.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Propose a command, and hand back [`Input::Outcome`].
    Propose {
        /// Comes back with the outcome.
        proposal: ProposalId,
        /// The command.
        command: Box<Command>,
    },
    /// Have a quorum confirm that this node leads, and hand back [`Input::Confirmed`].
    Confirm {
        /// Comes back with it.
        round: u64,
    },
}

/// The partitions that another node does not serve, and the expiry of that report.
struct Report {
    partitions: Vec<PartitionId>,
    until_us: u64,
}

/// The failure detector of one start of a node, and what it needs to know to act on a lease.
pub struct Supervision {
    me: NodeId,
    incarnation: Incarnation,
    lease_us: u64,
    supervisor: Supervisor,
    timekeeper: Timekeeper,
    catalog: Arc<Catalog>,
    /// The memory of each member, as its last heartbeat told.
    memory: BTreeMap<NodeId, MemoryUse>,
    /// Granted by a placement that is not here yet.
    early: Option<Grant>,
    /// The unserved partitions that other nodes have reported last.
    reports: BTreeMap<NodeId, Report>,
    /// Until when this node reports. The last reports are empty, so that others learn of the end.
    reporting_until_us: u64,
    /// Filled and emptied within a call; kept for its capacity.
    supervisor_effects: Vec<supervisor::Effect>,
}

impl Supervision {
    /// One that knows of no catalog yet.
    pub fn new(me: NodeId, incarnation: Incarnation, settings: Settings) -> Self {
        Supervision {
            me,
            incarnation,
            lease_us: settings.lease_us,
            supervisor: Supervisor::new(me, settings),
            timekeeper: Timekeeper::new(),
            catalog: Arc::default(),
            memory: BTreeMap::new(),
            early: None,
            reports: BTreeMap::new(),
            reporting_until_us: 0,
            supervisor_effects: Vec::new(),
        }
    }

    /// Takes one input; appends what is to be done, in order.
    pub fn handle(&mut self, now: Now, input: Input, effects: &mut Vec<Effect>) {
        if let Input::Catalog(catalog) = &input {
            return self.follow(now, catalog.clone(), effects);
        }
        self.run_supervisor(now, input, effects);
    }

    /// Takes a message of another node.
    pub fn handle_message(&mut self, now: Now, message: Message, effects: &mut Vec<Effect>) {
        match message {
            Message::Beacon(beacon, reading) => {
                if self.catalog.member(beacon.from).is_some() {
                    self.timekeeper.hear(now.mono_us, beacon.from, beacon.sent_us, reading);
                }
                self.take_beacon(now, beacon, effects);
            }
            Message::Grant(grant) => self.take_grant(grant, effects),
            Message::Unserved { from, partitions } => {
                self.reports.retain(|_, report| now.mono_us < report.until_us);
                self.reports.insert(from, Report { partitions, until_us: now.mono_us + REPORT_US });
            }
        }
    }

    /// Sends heartbeats to all members, this node included. To be called every [`BEACON_EVERY_US`], with
    /// the wall clock of the machine. It renews the [`offset`](Self::offset).
    pub fn beacon(&mut self, now: Now, memory: MemoryUse, effects: &mut Vec<Effect>) {
        let stepped = self.timekeeper.tick(now, self.clocks_expected());
        effects.extend(stepped.map(|ms| Effect::ClockStepped { ms }));
        let from = self.me;
        let incarnation = self.incarnation;
        let sent_us = now.mono_us;
        let reach = self.supervisor.reach(now);
        let beacon = Beacon { from, incarnation, sent_us, hears_you: true, reach, memory };
        let others = self.catalog.members().map(|member| member.node.id).filter(|node| *node != from);
        effects.extend(others.map(|to| {
            let hears_you = self.supervisor.hears(now, to);
            let reading = self.timekeeper.reading(now, to);
            Effect::Send { to, message: Message::Beacon(Beacon { hears_you, ..beacon }, reading) }
        }));
        self.take_beacon(now, beacon, effects);
    }

    /// The offset that gives cluster time (protocol rule 55).
    pub fn offset(&self) -> Offset {
        self.timekeeper.offset()
    }

    /// Takes the wall clock as cluster time, on an operator's word. A majority of clocks overrules it at the
    /// next heartbeat.
    pub fn trust_clock(&mut self, now: Now) {
        self.timekeeper.trust(now);
    }

    /// Takes the latest partition time of this node's primaries, to report it if it is ahead.
    pub fn note_partition_time(&mut self, latest: Timestamp) {
        self.timekeeper.note_partition_time(latest);
    }

    /// The state of each member's time, as its last heartbeat told.
    pub fn clocks(&self, now: Now) -> BTreeMap<NodeId, ClockStatus> {
        self.timekeeper.others().chain([(self.me, self.timekeeper.status(now.mono_us))]).collect()
    }

    /// The memory of each member, as its last heartbeat told.
    pub fn memory(&self) -> &BTreeMap<NodeId, MemoryUse> {
        &self.memory
    }

    /// Tells the other members which partitions this node leads and does not serve. To be called with every
    /// heartbeat.
    pub fn report(&mut self, now: Now, unserved: &[PartitionId], effects: &mut Vec<Effect>) {
        if !unserved.is_empty() {
            self.reporting_until_us = now.mono_us + REPORT_US;
        }
        if self.reporting_until_us <= now.mono_us {
            return;
        }
        let others = self.catalog.members().map(|member| member.node.id).filter(|node| *node != self.me);
        effects.extend(others.map(|to| {
            let message = Message::Unserved { from: self.me, partitions: unserved.to_vec() };
            Effect::Send { to, message }
        }));
    }

    /// This node's current observations of the others.
    pub fn observe(&self, now: Now) -> Observations {
        let reports = self.reports.iter().filter(|(_, report)| now.mono_us < report.until_us);
        let unserved =
            reports.flat_map(|(node, report)| report.partitions.iter().map(|partition| (*node, *partition)));
        Observations {
            silent: self.supervisor.silent(now),
            unserved: unserved.collect(),
            full_disks: self.nodes_where(|memory| memory.disk.is_full),
            bad_links: self.supervisor.bad_links(),
            ..Observations::default()
        }
    }

    /// See [`Supervisor::avoids_leading`].
    pub fn avoids_leading(&self) -> bool {
        self.supervisor.avoids_leading()
    }

    /// When to hand in [`Input::Tick`], unless another input comes first.
    pub fn next_deadline(&self) -> u64 {
        self.supervisor.next_deadline()
    }

    /// The latest catalog that was handed in.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// The number of members, also those that are down: the last node of three must not believe its clock
    /// when it restarts first. Of two, the one that stays has nobody else to wait for. Members that have left
    /// count too: they may have returned since this node stored its catalog.
    fn clocks_expected(&self) -> usize {
        match self.catalog.members().len() {
            2 if self.catalog.up().len() < 2 => 1,
            members => members,
        }
    }

    fn take_beacon(&mut self, now: Now, beacon: Beacon, effects: &mut Vec<Effect>) {
        self.run_supervisor(now, Input::Beacon(beacon), effects);
        if self.catalog.member(beacon.from).is_none() {
            return;
        }
        let before = self.memory.insert(beacon.from, beacon.memory).unwrap_or_default();
        if beacon.memory.is_full() != before.is_full() {
            effects.push(Effect::Full(self.nodes_where(MemoryUse::is_full).into()));
        }
        if beacon.memory.disk.is_full != before.disk.is_full {
            effects.push(Effect::FullDisks(self.nodes_where(|memory| memory.disk.is_full).into()));
        }
    }

    fn nodes_where(&self, is: impl Fn(&MemoryUse) -> bool) -> BTreeSet<NodeId> {
        self.memory.iter().filter(|(_, memory)| is(memory)).map(|(node, _)| *node).collect()
    }

    /// The placement first: what follows from the catalog may be decided by it.
    fn follow(&mut self, now: Now, catalog: Arc<Catalog>, effects: &mut Vec<Effect>) {
        self.memory.retain(|node, _| catalog.member(*node).is_some());
        self.timekeeper.keep_nodes(|node| catalog.member(node).is_some());
        let before = std::mem::replace(&mut self.catalog, catalog.clone());
        if catalog.placement > before.placement {
            effects.push(Effect::Placement(catalog.clone()));
        }
        self.run_supervisor(now, Input::Catalog(catalog), effects);
        if let Some(grant) = self.early.take() {
            self.take_grant(grant, effects);
        }
    }

    fn run_supervisor(&mut self, now: Now, input: Input, effects: &mut Vec<Effect>) {
        let mut supervisor_effects = std::mem::take(&mut self.supervisor_effects);
        self.supervisor.handle(now, input, &mut supervisor_effects);
        for effect in supervisor_effects.drain(..) {
            match effect {
                supervisor::Effect::Propose { proposal, command } => {
                    effects.push(Effect::Propose { proposal, command });
                }
                supervisor::Effect::Confirm { round } => effects.push(Effect::Confirm { round }),
                supervisor::Effect::Grant(grant) if grant.to == self.me => self.take_grant(grant, effects),
                supervisor::Effect::Grant(grant) => {
                    effects.push(Effect::Send { to: grant.to, message: Message::Grant(grant) });
                }
            }
        }
        self.supervisor_effects = supervisor_effects;
    }

    /// A lease for what this node holds alone. It counts for this start of the node only, and waits for the
    /// placement by which it was granted.
    fn take_grant(&mut self, grant: Grant, effects: &mut Vec<Effect>) {
        if grant.to != self.me || grant.incarnation != self.incarnation {
            return;
        }
        if grant.placement > self.catalog.placement {
            self.early = Some(grant);
            return;
        }
        effects.push(Effect::Lease { until_us: grant.sent_us.saturating_add(self.lease_us) });
    }
}
