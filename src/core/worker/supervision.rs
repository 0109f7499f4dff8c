//! Connects a node's failure detector, the [`Supervisor`], with its workers and its peers.
//!
//! Every node sends a heartbeat ([`Beacon`]) to all members. Besides being a sign of life, it carries the
//! sender's use of memory and disk, and its clock. From these, [`Supervision`] derives which nodes are full,
//! and the cluster's time of day. It also passes each new *placement*, the assignment of partitions to nodes,
//! on to the workers.
//!
//! A primary without backups has no replica that could grant it a lease, so the leader of the control group
//! does, in answer to a heartbeat (protocol rule 14). Such a [`Grant`] counts only together with the
//! placement by which it was made. So the effects come in an order in which the workers hear of the placement
//! first.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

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
    /// The control leader's lease for the partitions that the receiver holds without a backup.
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
    /// Whether `node` may have sent this message. No node speaks for another.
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
        /// The size of the step in milliseconds; negative if the clock was set back.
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
        /// The id that comes back with the outcome.
        proposal: ProposalId,
        /// The command.
        command: Box<Command>,
    },
    /// Have a quorum confirm that this node leads, and hand back [`Input::Confirmed`].
    Confirm {
        /// The number that comes back with the confirmation.
        round: u64,
    },
}

/// The partitions that another node does not serve, and the expiry of that report.
struct Report {
    partitions: Vec<PartitionId>,
    until_us: u64,
}

/// The failure detector and the clock of one start of a node: see the [module](self).
pub struct Supervision {
    me: NodeId,
    incarnation: Incarnation,
    /// The duration of the control leader's lease at its holder.
    lease_us: u64,
    supervisor: Supervisor,
    timekeeper: Timekeeper,
    catalog: Arc<Catalog>,
    /// The memory use of each member, from its last heartbeat.
    memory: BTreeMap<NodeId, MemoryUse>,
    /// A lease that has arrived before the placement by which it was granted.
    early: Option<Grant>,
    /// The unserved partitions that other nodes have reported last.
    reports: BTreeMap<NodeId, Report>,
    /// The time until which this node reports its unserved partitions. The last reports are empty, so that
    /// others learn that it serves them again.
    reporting_until_us: u64,
    /// A scratch buffer that is empty between calls, and kept for its capacity.
    supervisor_effects: Vec<supervisor::Effect>,
}

impl Supervision {
    /// Creates a supervision that knows no catalog yet.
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

    /// Handles one input, and appends the resulting effects in order.
    pub fn handle(&mut self, now: Now, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Catalog(catalog) => self.follow(now, catalog, effects),
            input => self.run_supervisor(now, input, effects),
        }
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
        if let Some(ms) = self.timekeeper.tick(now, self.clocks_expected()) {
            effects.push(Effect::ClockStepped { ms });
        }

        let beacon = Beacon {
            from: self.me,
            incarnation: self.incarnation,
            sent_us: now.mono_us,
            hears_you: true,
            reach: self.supervisor.reach(now),
            memory,
        };
        for to in self.other_members() {
            let hears_you = self.supervisor.hears(now, to);
            let reading = self.timekeeper.reading(now, to);
            let message = Message::Beacon(Beacon { hears_you, ..beacon }, reading);
            effects.push(Effect::Send { to, message });
        }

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

    /// The state of each member's clock. That of another node is from its last heartbeat.
    pub fn clocks(&self, now: Now) -> BTreeMap<NodeId, ClockStatus> {
        self.timekeeper.others().chain([(self.me, self.timekeeper.status(now.mono_us))]).collect()
    }

    /// The memory use of each member, from its last heartbeat.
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

        for to in self.other_members() {
            let message = Message::Unserved { from: self.me, partitions: unserved.to_vec() };
            effects.push(Effect::Send { to, message });
        }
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

    /// The time at which [`Input::Tick`] is due, unless another input comes first.
    pub fn next_deadline(&self) -> u64 {
        self.supervisor.next_deadline()
    }

    /// The latest catalog that was handed in.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    fn other_members(&self) -> impl Iterator<Item = NodeId> {
        self.catalog.members().map(|member| member.node.id).filter(move |node| *node != self.me)
    }

    /// The number of clocks that the cluster has. Only if that is 1 does a node trust its own.
    ///
    /// Members that are down count too: if all three nodes stop, the first to restart must not believe its
    /// clock. So do members that have left, since they may have returned after this node stored its catalog.
    /// The exception is the survivor of two, which has no other clock to wait for.
    fn clocks_expected(&self) -> usize {
        match self.catalog.members().len() {
            2 if self.catalog.up().len() < 2 => 1,
            members => members,
        }
    }

    /// Takes a heartbeat, which may be this node's own.
    fn take_beacon(&mut self, now: Now, beacon: Beacon, effects: &mut Vec<Effect>) {
        self.run_supervisor(now, Input::Beacon(beacon), effects);
        if self.catalog.member(beacon.from).is_none() {
            return;
        }

        // The workers are told only when the sender's memory or disk becomes full, or ceases to be.
        let before = self.memory.insert(beacon.from, beacon.memory).unwrap_or_default();
        if beacon.memory.is_full() != before.is_full() {
            effects.push(Effect::Full(self.nodes_where(MemoryUse::is_full).into()));
        }
        if beacon.memory.disk.is_full != before.disk.is_full {
            effects.push(Effect::FullDisks(self.nodes_where(|memory| memory.disk.is_full).into()));
        }
    }

    /// The members whose last reported memory use meets a condition.
    fn nodes_where(&self, condition: impl Fn(&MemoryUse) -> bool) -> BTreeSet<NodeId> {
        self.memory.iter().filter(|(_, memory)| condition(memory)).map(|(node, _)| *node).collect()
    }

    /// Adopts a new catalog.
    fn follow(&mut self, now: Now, catalog: Arc<Catalog>, effects: &mut Vec<Effect>) {
        self.memory.retain(|node, _| catalog.member(*node).is_some());
        self.timekeeper.keep_nodes(|node| catalog.member(node).is_some());

        // The placement goes out first, because a lease that follows from the catalog may be granted by it.
        let before = std::mem::replace(&mut self.catalog, catalog.clone());
        if catalog.placement > before.placement {
            effects.push(Effect::Placement(catalog.clone()));
        }

        self.run_supervisor(now, Input::Catalog(catalog), effects);
        if let Some(grant) = self.early.take() {
            self.take_grant(grant, effects);
        }
    }

    /// Lets the supervisor handle an input, and translates its effects.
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

    /// Takes a lease for the partitions that this node holds without a backup. It counts for this start of
    /// the node only, and waits for the placement by which it was granted.
    fn take_grant(&mut self, grant: Grant, effects: &mut Vec<Effect>) {
        if grant.to != self.me || grant.incarnation != self.incarnation {
            return;
        }
        if grant.placement > self.catalog.placement {
            self.early = Some(grant);
            return;
        }

        // The lease counts from when this node sent its heartbeat, so it ends here before it does at the
        // leader.
        effects.push(Effect::Lease { until_us: grant.sent_us.saturating_add(self.lease_us) });
    }
}
