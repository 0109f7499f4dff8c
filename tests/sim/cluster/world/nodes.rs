//! What happens to nodes and within them, and what they do to the world.

use std::sync::Arc;

use embergrid_catalog::{
    Command, Replica,
    supervisor::{Headroom, Input},
};
use embergrid_core::{
    partition::Entry,
    worker,
    worker::supervision::{self, BEACON_EVERY_US},
};
use embergrid_types::{Error, Incarnation, NodeId, PartitionId};

use super::{
    super::{
        clock,
        control::{Answer, Asked, Asker},
        events::{Arrival, ControlEvent, Event, Inner},
        models,
        oracle::{Verdict, copies, leases, restarts, time},
        process::{Message, Out, Process, Setup},
    },
    PARTITIONS, World,
    archive::ARCHIVERS,
    connectors::CONNECTORS,
    jobs::JOBS,
};

/// The polling interval for the workers' deadlines. It is the shortest gap between two wake-ups in a real
/// node.
const WAKE_EVERY_US: u64 = 5_000;
/// The interval of the heartbeats for subscribers, and of their checks. It is shorter than in a real node, as
/// storms are.
pub(super) const HEARTBEAT_EVERY_US: u64 = 250_000;

impl World {
    pub(super) fn arrive(&mut self, node: NodeId, arrival: Arrival) -> Verdict {
        let now_us = self.now_us;
        let machine = &mut self.machines[node.0 as usize - 1];
        let Some(process) = &mut machine.process else {
            self.miss(&arrival);
            return Ok(());
        };
        let mut out = Vec::new();
        match arrival {
            Arrival::Post(message) => process.post(message),
            Arrival::Ordered(channel) => self.receive_ordered(channel),
            Arrival::Unordered(channel, packet) => self.receive(channel, &packet),
            Arrival::Heard(message) => process.hear(&machine.clock, now_us, message, &mut out),
            Arrival::Passed(batch) => self.take_batch(node, batch),
            Arrival::Forwarded { from, forwarded, until_us } => {
                self.take_forwarded(node, from, forwarded, until_us);
            }
            Arrival::Records(batch, generation) => self.take_records(node, batch, generation),
        }
        self.perform(node, out)
    }

    /// Something that ends with this start of the node.
    pub(super) fn within_after(&mut self, node: NodeId, delay_us: u64, inner: Inner) {
        if let Some(incarnation) = self.machine(node).incarnation() {
            self.after(delay_us, Event::Within(node, incarnation, inner));
        }
    }

    pub(super) fn within(&mut self, node: NodeId, inner: Inner) -> Verdict {
        let now_us = self.now_us;
        let machine = &mut self.machines[node.0 as usize - 1];
        let Some(process) = &mut machine.process else { return Ok(()) };
        let mut out = Vec::new();
        match inner {
            Inner::Work => {
                machine.is_work_due = false;
                process.work(&machine.clock, now_us, &mut out);
            }
            Inner::Wake(at_us) => {
                if machine.wake_us != Some(at_us) {
                    return Ok(());
                }
                machine.wake_us = None;
                process.wake(machine.clock.mono_us(now_us));
            }
            Inner::SupervisorTick(at_us) => {
                if machine.tick_us != Some(at_us) {
                    return Ok(());
                }
                machine.tick_us = None;
                process.supervise(&machine.clock, now_us, Input::Tick, &mut out);
            }
            Inner::Beat => {
                let is_full = now_us < machine.full_until_us;
                process.limit_rows(is_full);
                // After the storm it takes replicas again: a partition that lacks one may be unable to
                // commit.
                let headroom = if is_full && !self.is_calm { Headroom::Full } else { Headroom::default() };
                process.supervise(&machine.clock, now_us, Input::Voters(self.voters.clone()), &mut out);
                process.beacon(&machine.clock, now_us, headroom, &mut out);
                let taken = process.now(&machine.clock, now_us).wall;
                time::check_node(taken, clock::elapsed(now_us), machine.clock.right(now_us))?;
                self.check_links(node)?;
                self.within_after(node, BEACON_EVERY_US, Inner::Beat);
            }
            Inner::Heartbeat => {
                process.post(worker::Input::Heartbeat);
                self.within_after(node, HEARTBEAT_EVERY_US, Inner::Heartbeat);
            }
            Inner::FeedRequest(id) => self.take_feed_request(node, id),
            Inner::Disk => self.tend_disk(node),
            Inner::Synced if machine.disk.0.lock().hangs => self.within_after(node, 50_000, Inner::Synced),
            Inner::Synced => process.end_sync(),
            Inner::Post(message) => process.post(message),
            Inner::Look { read, reader } => self.look(node, read, reader),
            Inner::Check { read, reader, found, expected } => {
                return self.check(node, read, &reader, found, &expected);
            }
            Inner::Answer { by, answer, index, until_us } => {
                return self.answer_proposal(node, by, answer, index, until_us);
            }
            Inner::Confirmed { round, confirmed, index } => {
                return self.answer_confirmation(node, round, confirmed, index);
            }
            Inner::TakeLead { term } => return self.take_lead(node, term),
            Inner::Deposed => {
                if self.control.leader != Some(node) {
                    process.supervise(&machine.clock, now_us, Input::NotLeading, &mut out);
                }
            }
            Inner::Greet { stream, until_us } => self.greet(node, stream, until_us, &mut out),
            Inner::TellPlaces(stream) => self.tell_places(node, stream),
            Inner::Returned { batch, replies } => self.settle_batch(batch, replies),
            Inner::Lost { batch } => self.settle_batch(batch, Vec::new()),
            Inner::Paid { slot, answer } => self.pay(node, slot, answer),
            Inner::Connectors => return self.run_connectors(node),
            Inner::Called { tag, answer } => self.take_reply(node, tag, answer),
        }
        self.perform(node, out)
    }

    /// Does what the node wants done, and sees to it that it is woken.
    pub(super) fn perform(&mut self, node: NodeId, out: Vec<Out>) -> Verdict {
        let machine = self.machine(node);
        let effects = machine.process.as_ref().map(|process| process.trace.value());
        let disk_writes = machine.disk.0.lock().trace.value();
        self.trace.add((effects, disk_writes));
        out.iter().for_each(|out| self.trace.output(node, out));
        self.note_primaries(node);
        for out in out {
            self.perform_one(node, out)?;
        }
        self.begin_sync(node);
        self.wake(node);
        Ok(())
    }

    fn perform_one(&mut self, node: NodeId, out: Out) -> Verdict {
        match out {
            Out::Peer(channel, traffic, message) => {
                self.check_exchanges(message.envelopes())?;
                self.send_to_peer(channel, traffic, message);
            }
            Out::Reported(partition, join) => {
                self.oracles.links.note_report(partition, node, join, self.now_us)
            }
            Out::Send { to, message } => {
                let message = *message;
                if let supervision::Message::Grant(grant) = message {
                    self.seen.grants += 1;
                    self.say(|| format!("node {node}: {grant:?}"));
                }
                if let Some(delay_us) = self.network.delay_us(&mut self.dice, node.into(), to.into()) {
                    self.after(delay_us, Event::Arrives(to, Arrival::Heard(message)));
                }
            }
            Out::WorkReply(reply_to, reply) if reply_to.connection == JOBS => {
                self.answer_job(reply_to, reply)
            }
            Out::WorkReply(reply_to, reply) if reply_to.connection == ARCHIVERS => {
                self.archive.lake.lock().replies.insert(reply_to.tag, reply);
            }
            Out::WorkReply(reply_to, reply) => self.answer_call(node, reply_to.tag, reply),
            // The put of a dead letter.
            Out::Reply { reply_to, answer, .. } if reply_to.connection == CONNECTORS => {
                self.answer_call(node, reply_to.tag, answer.map(|_| Default::default()));
            }
            Out::Reply { reply_to, answer, at_once, is_early } => {
                self.check_reply(node, reply_to, &answer, is_early)?;
                return self.reply(node, reply_to, answer, at_once);
            }
            // The call of a dead letter times out, and is made again.
            Out::Forward(forward) if forward.request.reply_to.connection == CONNECTORS => {}
            Out::Forward(forward) => self.forward(node, forward),
            Out::Published { partition, entry } => {
                self.say(|| format!("node {node} commits {} of partition {partition}", entry.position));
                return self.committed(partition, &entry);
            }
            Out::Explain(partition, ticket, reasons) => {
                let (delay_us, result) = models::explain(&mut self.dice, reasons, self.is_calm);
                let input = embergrid_core::worker::Input::Explained(partition, ticket, result);
                self.within_after(node, delay_us, Inner::Post(Message::Input(input)));
            }
            Out::Invoked(partition, ticket, output) => {
                let (delay_us, result) = models::invoke(&mut self.dice, output, self.is_calm);
                let input = embergrid_core::worker::Input::Invoked(partition, ticket, result);
                self.within_after(node, delay_us, Inner::Post(Message::Input(input)));
            }
            Out::Score(tasks) => {
                let wrong = self.plan.wrong_scores && self.dice.percent(20);
                let results = match self.plan.connectors || self.plan.processors {
                    true => models::score_apart(&mut self.dice, tasks, self.is_calm),
                    false => models::score(&mut self.dice, tasks, wrong, self.is_calm),
                };
                for (delay_us, scored) in results {
                    self.within_after(node, delay_us, Inner::Post(Message::Scored(scored)));
                }
            }
            Out::Feed(id, delivery) => self.deliver(node, id, delivery),
            Out::Needless { partition, id, why } => {
                return Err(format!(
                    "node {node}, partition {partition}: {id:?} is told of an overrun {why}"
                ));
            }
            Out::Offered(partition, log) => self.oracles.recoveries.offered(partition, log),
            Out::Differ(difference) => return Err(format!("replicas differ: {difference:?}")),
            Out::Propose { by, command } => {
                if let (Command::FailNode { .. }, Some(process)) = (&*command, &self.machine(node).process) {
                    process.vigil.check(process.setup.settings.failure_timeout_us)?;
                }
                if let Some(process) = &self.machine(node).process {
                    restarts::proposed(process.catalog(), &command)?;
                }
                self.propose(Asked { by, command: *command });
            }
            Out::Confirm { round } => {
                let delay_us = self.dice.between(500, 6_000);
                if let Some(incarnation) = self.machine(node).incarnation() {
                    let evaluate = ControlEvent::Evaluate { node, incarnation, round };
                    self.after(delay_us, Event::Control(evaluate));
                }
            }
        }
        Ok(())
    }

    /// A replica has committed an entry.
    fn committed(&mut self, partition: PartitionId, entry: &Arc<Entry>) -> Verdict {
        let before = self.oracles.of(partition).last();
        let sent = entry.answered.as_ref().and_then(|answered| self.oracles.sent.get(&answered.id));
        time::check(entry, sent.copied(), self.machines[0].clock.right(self.now_us))?;
        let is_new = before < Some(entry.position);
        if is_new {
            self.trace.add_encoded(entry);
        }
        self.oracles.published(partition, entry)?;
        self.oracles.note_context(partition, entry, self.now_us)?;
        if !is_new {
            return Ok(());
        }
        self.oracles.erasures.note(&self.view, entry)?;
        self.note_archived(partition, entry)?;
        self.check_watermarks(partition, entry)?;
        self.check_copies(partition)?;
        for machine in &self.machines {
            if let Some(process) = &machine.process
                && process.is_readable(partition, machine.clock.mono_us(self.now_us))
                && let Some(core) = process.core(partition)
            {
                leases::check(entry, machine.node, core)?;
            }
        }
        Ok(())
    }

    /// Whoever may be promoted has all that is committed.
    pub(super) fn check_copies(&self, partition: PartitionId) -> Verdict {
        let catalog = self.control.latest();
        let held = catalog.configuration(partition).zip(self.oracles.of(partition).last());
        let core = |replica: &Replica| {
            let core = self.machines[replica.node.0 as usize - 1].process.as_ref()?.core(partition)?;
            (core.reader().join() == replica.join).then_some(core)
        };
        held.map_or(Ok(()), |(held, committed)| copies::check(committed, held, core))
    }

    /// Schedules the node's next tick, and its supervisor's.
    pub(super) fn wake(&mut self, node: NodeId) {
        let now_us = self.now_us;
        let jitter_us = self.dice.below(WAKE_EVERY_US);
        let work_us = self.dice.below(120);
        let machine = &mut self.machines[node.0 as usize - 1];
        let Some(process) = &machine.process else { return };
        let incarnation = process.setup.incarnation;

        let mut due = Vec::new();
        if process.has_mail() && !std::mem::replace(&mut machine.is_work_due, true) {
            due.push((now_us + work_us, Inner::Work));
        }
        if let Some(deadline_us) = process.deadline_us()
            && !process.has_mail()
        {
            let at_us = machine.clock.true_us(deadline_us).max(now_us + 1);
            if machine.wake_us.is_none_or(|wake_us| at_us + WAKE_EVERY_US < wake_us) {
                machine.wake_us = Some(at_us + jitter_us);
                due.push((at_us + jitter_us, Inner::Wake(at_us + jitter_us)));
            }
        }

        let at_us = machine.clock.true_us(process.supervision_deadline_us()).max(now_us + 1_000);
        if machine.tick_us.is_none_or(|tick_us| at_us < tick_us || tick_us <= now_us) {
            machine.tick_us = Some(at_us);
            due.push((at_us, Inner::SupervisorTick(at_us)));
        }

        for (at_us, inner) in due {
            self.after(at_us - now_us, Event::Within(node, incarnation, inner));
        }
    }

    /// The node's catalog moves on.
    pub(super) fn follow(&mut self, node: NodeId, index: usize) -> Verdict {
        let now_us = self.now_us;
        let catalog = self.control.state(index).clone();
        let machine = &mut self.machines[node.0 as usize - 1];
        machine.applied = index;
        let Some(process) = &mut machine.process else { return Ok(()) };
        let is_new = catalog.version > process.catalog().version;
        let is_placed_anew = catalog.placement > process.catalog().placement;
        let mut out = Vec::new();
        process.supervise(&machine.clock, now_us, Input::Catalog(catalog.clone()), &mut out);
        if is_placed_anew {
            self.tell_places_soon(node);
        }
        if is_new {
            // Compiled by a task of its own, which may have to wait for a core.
            let view = self.control.view(&catalog);
            let slow = !self.is_calm && self.dice.percent(10);
            let delay_us = if slow { self.dice.below(250_000) } else { self.dice.below(3_000) };
            self.within_after(node, delay_us, Inner::Post(worker::Input::View(view).into()));
        }
        self.perform(node, out)
    }

    pub(super) fn power_on(&mut self, node: NodeId) {
        if !std::mem::replace(&mut self.machine(node).is_on, true) {
            self.start(node);
        }
    }

    /// The node's start is recorded: it goes on when it has applied that.
    pub(super) fn boot_when_ready(
        &mut self,
        node: NodeId,
        life: u64,
        incarnation: Incarnation,
        index: usize,
    ) {
        let machine = self.machine(node);
        if machine.life != life || !machine.is_on || machine.process.is_some() {
            return;
        }
        if machine.applied < index {
            return self.after(5_000, Event::Boot { node, life, incarnation, index });
        }
        let applied = machine.applied;
        self.boot(node, incarnation, applied);
    }

    pub(super) fn boot(&mut self, node: NodeId, incarnation: Incarnation, index: usize) {
        let workers = 1 + self.dice.below(self.max_workers) as usize;
        self.say(|| format!("node {node} starts, for the {incarnation}. time, with {workers} workers"));
        let catalog = self.control.state(index).clone();
        let view = self.control.view(&catalog);
        let limits = self.limits;
        let timing = self.timing;
        let settings = self.settings;
        let setup = Setup { node, incarnation, workers, partitions: PARTITIONS, limits, timing, settings };
        let now_us = self.now_us;
        let machine = self.machine(node);
        let found = machine.recovered.take().map(|(recovery, mut on_disk)| {
            recovery.finish(&mut on_disk, PARTITIONS).map(|storage| (storage, on_disk))
        });
        let Ok(found) = found.transpose() else { return self.abort_process(node) };
        machine.is_unsynced = false;
        let mut process = Process::new(setup, view, found);
        let mut out = Vec::new();
        process.supervise(&machine.clock, now_us, Input::Catalog(catalog.clone()), &mut out);
        process.fetch_sessions(&mut out);
        machine.process = Some(process);
        let said = self.perform(node, out);
        debug_assert!(said.is_ok(), "a node that starts has nothing to say");
        let beat_us = self.dice.below(BEACON_EVERY_US);
        self.within_after(node, beat_us, Inner::Beat);
        self.within_after(node, HEARTBEAT_EVERY_US, Inner::Heartbeat);
        if self.plan.durable {
            self.within_after(node, beat_us, Inner::Disk);
        }
        if self.plan.connectors {
            self.within_after(node, beat_us, Inner::Connectors);
        }
        if self.control.leader == Some(node) {
            let term = self.control.term;
            self.within_after(node, beat_us, Inner::TakeLead { term });
        }
    }
}

impl World {
    /// A proposal is answered at the node that made it, which has applied it by then.
    fn answer_proposal(
        &mut self,
        node: NodeId,
        by: Asker,
        answer: Answer,
        index: usize,
        until_us: u64,
    ) -> Verdict {
        let now_us = self.now_us;
        let machine = &mut self.machines[node.0 as usize - 1];
        let mut answer = answer;
        if machine.applied < index {
            if now_us < until_us {
                self.within_after(node, 3_000, Inner::Answer { by, answer, index, until_us });
                return Ok(());
            }
            answer = Answer::Unknown;
        }
        let Some(process) = &mut machine.process else { return Ok(()) };
        let mut out = Vec::new();
        match by {
            Asker::Supervisor(_, _, proposal) => {
                let answer = match answer {
                    Answer::Applied(answer) => answer,
                    Answer::NotTaken => Err(Error::unavailable("not taken")),
                    Answer::Unknown => Err(Error::unavailable("nobody knows")),
                };
                let catalog = process.catalog().clone();
                let outcome = Input::Outcome { proposal, answer, catalog };
                process.supervise(&machine.clock, now_us, outcome, &mut out);
            }
            Asker::Primaries(_, _, batch) => process.answered(batch, answer, &mut out),
            Asker::Sessions(..) => process.granted(answer, &mut out),
            Asker::Start(..) | Asker::Connector(_) | Asker::Archive(..) | Asker::Operator => {}
        }
        self.perform(node, out)
    }

    fn answer_confirmation(&mut self, node: NodeId, round: u64, confirmed: bool, index: usize) -> Verdict {
        let now_us = self.now_us;
        if self.machine(node).applied < index {
            self.within_after(node, 3_000, Inner::Confirmed { round, confirmed, index });
            return Ok(());
        }
        let machine = &mut self.machines[node.0 as usize - 1];
        let Some(process) = &mut machine.process else { return Ok(()) };
        let mut out = Vec::new();
        let catalog = process.catalog().clone();
        let input = Input::Confirmed { round, confirmed, catalog };
        process.supervise(&machine.clock, now_us, input, &mut out);
        self.perform(node, out)
    }

    /// The first entry of the leader's term is applied.
    fn take_lead(&mut self, node: NodeId, term: u64) -> Verdict {
        if self.control.term != term || self.control.leader != Some(node) {
            return Ok(());
        }
        let index = self.control.index();
        if self.machine(node).applied < index {
            self.follow(node, index)?;
        }
        let now_us = self.now_us;
        let machine = &mut self.machines[node.0 as usize - 1];
        let Some(process) = &mut machine.process else { return Ok(()) };
        let mut out = Vec::new();
        let catalog = process.catalog().clone();
        process.supervise(&machine.clock, now_us, Input::Leading(catalog), &mut out);
        self.perform(node, out)
    }
}
