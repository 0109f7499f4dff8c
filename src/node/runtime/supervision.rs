//! Runs a node's supervision state machine: exchanges heartbeats, performs its effects, and posts each
//! placement to the workers.
//!
//! The state machine detects failed nodes. On the *control leader*, the leader of the Raft group that orders
//! the cluster's metadata, it also decides the *placement*, the assignment of partitions to nodes. It
//! performs no I/O itself.
//!
//! One task posts both placements and leases, because a lease from the control leader may be used only after
//! the placement under which it was granted (protocol rule 14). A worker sees this task's messages in the
//! order in which they were posted.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{sync::Arc, time::Duration};

use embergrid_catalog::{
    Catalog, resource_events,
    supervisor::{Input, Settings},
};
use embergrid_control::{Control, Leadership};
use embergrid_core::{
    worker,
    worker::{
        Primaries,
        supervision::{BEACON_EVERY_US, Effect, Message, Supervision as Machine},
    },
};
use embergrid_net::{Lane, Peer, on_beat};
use embergrid_types::{Error, NodeId};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::sleep,
};

use super::{cluster_events::cluster_events, memory::MemoryWatch, shared::Shared, threads::outcome, time};

/// The delay before a new control leader retries the confirmation of its leadership.
const CONFIRM_PAUSE: Duration = Duration::from_millis(50);
/// The shortest gap between two heartbeats that is logged. It is five times their interval.
const NOTICEABLE_STALL: Duration = Duration::from_millis(250);

/// The state of the supervision task.
pub(super) struct Supervision {
    shared: Arc<Shared>,
    control: Arc<Control>,
    machine: Machine,
    memory: MemoryWatch,
    failure_timeout: Duration,
    /// Sends to [`inputs`](Self::inputs), for the results of spawned effects.
    back: mpsc::UnboundedSender<Arrived>,
    inputs: mpsc::UnboundedReceiver<Arrived>,
    /// The effects in progress.
    under_way: JoinSet<()>,
    /// The catalog up to which changes have been logged.
    logged: Arc<Catalog>,
    leader_log: LeaderLog,
    last_beacon_us: Option<u64>,
    effects: Vec<Effect>,
}

/// Decides when a change of the control leader is logged.
#[derive(Default)]
struct LeaderLog {
    logged: Option<NodeId>,
}

impl LeaderLog {
    /// The line to log, once for each new leader, as soon as its name is known. Periods without a leader are
    /// not logged.
    fn line(
        &mut self,
        leader: Option<NodeId>,
        name_of: impl FnOnce(NodeId) -> Option<String>,
    ) -> Option<String> {
        let id = leader.filter(|id| self.logged != Some(*id))?;
        let name = name_of(id)?;
        self.logged = Some(id);
        Some(format!("{name} ({id}) leads the control group"))
    }
}

/// An event for the supervision task.
enum Arrived {
    Message(Message),
    Input(Input),
    /// A quorum has confirmed this node's leadership in this term.
    Confirmed(u64),
}

impl Supervision {
    /// Creates the state, and registers the handler of control messages.
    pub(super) fn new(
        shared: &Arc<Shared>,
        control: Arc<Control>,
        settings: Settings,
        memory: MemoryWatch,
    ) -> Self {
        let (back, inputs) = mpsc::unbounded_channel();
        if let Some(net) = &shared.net {
            let arrived = back.clone();
            net.receive(Lane::Control, move |from: Peer, message: Message| {
                if message.may_come_from(from.node) {
                    // The task ends with the node.
                    let _ = arrived.send(Arrived::Message(message));
                }
            });
        }
        Supervision {
            machine: Machine::new(shared.me, control.started().incarnation, settings),
            memory,
            failure_timeout: Duration::from_micros(settings.failure_timeout_us),
            shared: shared.clone(),
            control,
            back,
            inputs,
            under_way: JoinSet::new(),
            logged: Arc::default(),
            leader_log: LeaderLog::default(),
            last_beacon_us: None,
            effects: Vec::new(),
        }
    }

    /// Runs until the node shuts down.
    pub(super) async fn run(mut self) {
        let mut catalog = self.control.watch();
        let mut leadership = self.control.leadership();
        let mut beacons = on_beat(Duration::from_micros(BEACON_EVERY_US));
        catalog.mark_changed();
        leadership.mark_changed();

        loop {
            let until_due = self.until_due();
            tokio::select! {
                changed = catalog.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let latest = catalog.borrow_and_update().clone();
                    // Another process has replaced this one, which is about to exit.
                    let me = latest.member(self.shared.me);
                    if me.is_some_and(|me| me.incarnation > self.control.started().incarnation) {
                        return;
                    }

                    if let Some(net) = &self.shared.net {
                        net.set_relays(latest.relays(self.shared.me));
                    }
                    self.log_changes(&latest);
                    let leader = leadership.borrow().leader;
                    self.log_leader(leader);
                    self.handle(Input::Catalog(latest));
                }
                changed = leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let latest = *leadership.borrow_and_update();
                    self.lead(latest);
                }
                Some(arrived) = self.inputs.recv() => self.arrived(arrived, &leadership),
                Some(ended) = self.under_way.join_next() => drop(outcome(ended)),
                _ = beacons.tick() => self.beacon(),
                () = sleep(until_due) => self.handle(Input::Tick),
            }
        }
    }

    fn until_due(&self) -> Duration {
        let due_us = self.machine.next_deadline();
        Duration::from_micros(due_us.saturating_sub(self.shared.clock.mono_us()))
    }

    /// Logs the changes since the previous catalog.
    fn log_changes(&mut self, catalog: &Arc<Catalog>) {
        let before = std::mem::replace(&mut self.logged, catalog.clone());
        for change in resource_events(&before, catalog) {
            tracing::info!("{change}");
        }
        for event in cluster_events(self.shared.me, &before, catalog) {
            if event.is_bad() {
                tracing::warn!("{event}");
            } else {
                tracing::info!("{event}");
            }
        }
    }

    /// Logs a change of leader. Called for each new catalog too, since Raft may report a leader before the
    /// catalog lists it.
    fn log_leader(&mut self, leader: Option<NodeId>) {
        let name_of = |id| Some(self.logged.member(id)?.node.name.clone());
        if let Some(line) = self.leader_log.line(leader, name_of) {
            tracing::info!("{line}");
        }
    }

    /// Handles a change of leadership. A new leader acts only after the first entry of its term is applied,
    /// which a quorum confirmation ensures.
    fn lead(&mut self, latest: Leadership) {
        self.log_leader(latest.leader);
        if !latest.is_me {
            return self.handle(Input::NotLeading);
        }

        let control = self.control.clone();
        let back = self.back.clone();
        self.under_way.spawn(async move {
            while let Err(error) = control.confirm_quorum().await {
                tracing::debug!(%error, "the control leader is not confirmed yet");
                sleep(CONFIRM_PAUSE).await;
                // Leadership has changed, and the next call of `lead` handles that.
                if *control.leadership().borrow() != latest {
                    return;
                }
            }
            let _ = back.send(Arrived::Confirmed(latest.term));
        });
    }

    fn arrived(&mut self, arrived: Arrived, leadership: &watch::Receiver<Leadership>) {
        match arrived {
            Arrived::Input(input) => self.handle(input),
            Arrived::Message(message) => {
                let now = self.shared.clock.now();
                self.machine.handle_message(now, message, &mut self.effects);
                self.perform_all();
            }
            Arrived::Confirmed(term) => {
                let present = *leadership.borrow();
                if present.is_me && present.term == term {
                    self.handle(Input::Leading(self.control.catalog()));
                }
            }
        }
    }

    /// Sends a heartbeat (a *beacon*) to all nodes, including this one, and reports the partitions that this
    /// node leads but cannot serve. It also publishes cluster time, memory use and observations to the rest
    /// of the node.
    fn beacon(&mut self) {
        let now = self.shared.clock.now();
        self.log_if_stalled(now.mono_us);
        let memory = self.memory.measure(&self.shared);

        // An operator may have declared this node's wall clock correct.
        let is_vouched = self.shared.time.is_vouched();
        if is_vouched {
            self.machine.trust_clock(now);
        }
        self.machine.note_partition_time(self.shared.time.partition_time());

        self.machine.handle(now, Input::Voters(self.control.voters()), &mut self.effects);
        self.machine.beacon(now, memory, &mut self.effects);
        self.control.avoid_leading(self.machine.avoids_leading());

        self.shared.time.set(self.machine.offset(), self.machine.clocks(now));
        if is_vouched {
            self.shared.time.end_vouching();
        }

        self.shared.memory.store(Arc::new(self.machine.memory().clone()));
        self.machine.report(now, &self.shared.outages(self.machine.catalog()), &mut self.effects);
        self.shared.observed.store(Arc::new(self.machine.observe(now)));
        self.perform_all();
    }

    /// Logs that this node has stalled, with a warning if that took longer than the failure timeout. Other nodes
    /// see only silence, and the requests that waited in its sockets do not know their delay.
    fn log_if_stalled(&mut self, now_us: u64) {
        let since_us = self.last_beacon_us.replace(now_us).unwrap_or(now_us);
        let silent = Duration::from_micros(now_us.saturating_sub(since_us));
        if silent >= self.failure_timeout {
            tracing::warn!("this node stalled for {silent:.1?}: it was paused, or is starved of CPU time");
        } else if silent >= NOTICEABLE_STALL {
            tracing::info!("this node stalled for {silent:.1?}, which has delayed its requests");
        }
    }

    fn handle(&mut self, input: Input) {
        self.machine.handle(self.shared.clock.now(), input, &mut self.effects);
        self.perform_all();
    }

    fn perform_all(&mut self) {
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            self.perform(effect);
        }
        self.effects = effects;
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Placement(catalog) => {
                self.shared.primaries.store(Arc::new(Primaries::of(&catalog)));
                self.shared.broadcast(|| worker::Input::Placement(catalog.clone()));
                self.shared.placed.send_replace(catalog.placement);
                self.control.dial();
            }
            Effect::Lease { until_us } => self.shared.broadcast(|| worker::Input::Lease { until_us }),
            Effect::Full(nodes) => self.shared.broadcast(|| worker::Input::Full(nodes.clone())),
            Effect::FullDisks(nodes) => self.shared.broadcast(|| worker::Input::FullDisks(nodes.clone())),
            Effect::ClockStepped { ms } => time::log_step(ms),
            Effect::Send { to, message } => {
                if let Some(net) = &self.shared.net {
                    net.send(to, Lane::Control, 0, &message);
                }
            }
            Effect::Propose { proposal, command } => self.carry_out(async move |control| {
                let answer = control.propose_once(*command).await.map_err(Error::from);
                Input::Outcome { proposal, answer, catalog: control.catalog() }
            }),
            Effect::Confirm { round } => self.carry_out(async move |control| {
                let confirmed = control.confirm_quorum().await.is_ok();
                Input::Confirmed { round, confirmed, catalog: control.catalog() }
            }),
        }
    }

    /// Spawns a call of the control group, and feeds its result back to the state machine.
    fn carry_out<F>(&mut self, what: impl FnOnce(Arc<Control>) -> F)
    where
        F: Future<Output = Input> + Send + 'static,
    {
        let doing = what(self.control.clone());
        let back = self.back.clone();
        self.under_way.spawn(async move {
            // Fails only during shutdown.
            let _ = back.send(Arrived::Input(doing.await));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_logged_once_when_its_name_is_known() {
        let mut log = LeaderLog::default();
        let id = NodeId(1);
        let known = |_: NodeId| Some("a".to_owned());
        assert_eq!(log.line(Some(id), |_| None), None);
        assert_eq!(log.line(Some(id), known), Some(format!("a ({id}) leads the control group")));
        assert_eq!(log.line(None, known), None);
        assert_eq!(log.line(Some(id), known), None);
    }
}
