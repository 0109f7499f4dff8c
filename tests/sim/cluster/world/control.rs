//! The control group at work: proposals taken, applied and answered, leaders elected, nodes kept up with the
//! log.

use embergrid_catalog::{Catalog, Command, ConfigurationChange, Response, Step};
use embergrid_types::{Error, Incarnation, NodeId, PartitionId};

use super::{
    super::{
        control::{Answer, Applied, Asked, Asker},
        events::{ControlEvent, Event, Inner},
        oracle::{Verdict, balance, heirs, losses, restarts, rollouts, steps},
    },
    World,
};

/// How often somebody looks whether the leader is well.
const LOOK_EVERY_US: u64 = 40_000;
/// How long nobody may lead before somebody else does, at least.
const ELECTION_US: u64 = 150_000;
/// When a proposal that is not answered counts as lost.
const PATIENCE_US: u64 = 1_500_000;

impl World {
    /// A node asks whoever leads.
    pub(in crate::cluster) fn propose(&mut self, asked: Asked) {
        let delay_us = 200 + self.dice.below(2_000);
        // Now and then it takes a while.
        let delay_us = if !self.is_calm && self.dice.percent(3) { delay_us * 100 } else { delay_us };
        self.after(delay_us, Event::Control(ControlEvent::Propose(Box::new(asked))));
    }

    /// A node asks to be recorded as started.
    pub(super) fn start(&mut self, node: NodeId) {
        if !self.read_disk(node) {
            return;
        }
        let found =
            self.machine(node).recovered.as_ref().and_then(|(recovery, on_disk)| recovery.inventory(on_disk));
        let id = node.0;
        let life = self.machine(node).life;
        let applied = self.machine(node).applied;
        let last = self.control.state(applied).member(node).map(|member| member.incarnation);
        let command = Command::StartNode {
            node: super::node(id, self.durability, &self.plan),
            after: Some(last.unwrap_or(Incarnation(0))),
            found,
        };
        self.propose(Asked { by: Asker::Start(node, life), command });
    }

    pub(super) fn govern(&mut self, event: ControlEvent) -> Verdict {
        match event {
            ControlEvent::Propose(asked) => self.take(*asked),
            ControlEvent::Commit { number, term } => return self.commit(number, term),
            ControlEvent::Look => return self.look_after_control(),
            ControlEvent::Learn(node) => return self.learn(node),
            ControlEvent::Evaluate { node, incarnation, round } => {
                let confirmed = self.control.leader == Some(node) && self.leads(node);
                // Who is rejected has applied nothing for it, and may be cut off from all that was.
                let index = if confirmed { self.control.index() } else { 0 };
                let delay_us = self.dice.between(200, 4_000);
                let confirmed = Inner::Confirmed { round, confirmed, index };
                self.after(delay_us, Event::Within(node, incarnation, confirmed));
            }
        }
        Ok(())
    }

    /// Whether a node runs and hears a majority, which hears it.
    pub(super) fn leads(&self, node: NodeId) -> bool {
        let runs = |node: NodeId| self.machines[node.0 as usize - 1].is_running(self.now_us);
        let hears = |other: &NodeId| runs(*other) && self.network.connects(node.into(), (*other).into());
        runs(node) && self.voters.iter().copied().filter(hears).count() * 2 > self.voters.len()
    }

    /// The voters that can win an election. Those that avoid leading let the others go first.
    fn candidates(&self) -> Vec<NodeId> {
        let fit: Vec<NodeId> = self.voters.iter().copied().filter(|node| self.leads(*node)).collect();
        let willing: Vec<NodeId> = fit.iter().copied().filter(|node| !self.avoids_leading(*node)).collect();
        if willing.is_empty() { fit } else { willing }
    }

    fn avoids_leading(&self, node: NodeId) -> bool {
        self.machines[node.0 as usize - 1].process.as_ref().is_some_and(|process| process.avoids_leading())
    }

    fn take(&mut self, asked: Asked) {
        let hears = |leader: NodeId| {
            self.leads(leader)
                && asked.by.node().is_none_or(|node| self.network.connects(node.into(), leader.into()))
        };
        let Some(leader) = self.control.leader.filter(|leader| hears(*leader)) else {
            return self.reject(&asked);
        };
        let not_before_us = self.ambush_taken(&asked.command, leader);
        let number = self.control.take(asked);
        let quick = self.is_calm || self.dice.percent(90);
        let delay_us = if quick { self.dice.between(500, 6_000) } else { self.dice.between(6_000, 400_000) };
        let term = self.control.term;
        let delay_us = delay_us.max(not_before_us);
        self.after(delay_us, Event::Control(ControlEvent::Commit { number, term }));
    }

    /// It was not taken, and the asker may learn so.
    fn reject(&mut self, asked: &Asked) {
        if let Asker::Start(node, life) = asked.by {
            return self.after(100_000, Event::Start { node, life });
        }
        let answer = if self.dice.percent(50) { Answer::NotTaken } else { Answer::Unknown };
        let delay_us = self.dice.between(1_000, 400_000);
        self.tell(asked.by, answer, 0, delay_us);
    }

    fn tell(&mut self, by: Asker, answer: Answer, index: usize, delay_us: u64) {
        if let Asker::Supervisor(node, incarnation, _)
        | Asker::Primaries(node, incarnation, _)
        | Asker::Sessions(node, incarnation) = by
        {
            let until_us = self.now_us + delay_us + PATIENCE_US;
            let inner = Inner::Answer { by, answer, index, until_us };
            self.after(delay_us, Event::Within(node, incarnation, inner));
        }
    }

    fn commit(&mut self, number: u64, term: u64) -> Verdict {
        if self.control.term != term || !self.control.is_open(number) {
            return Ok(());
        }
        if !self.control.leader.is_some_and(|leader| self.leads(leader)) {
            // It waits for a majority, or for another leader.
            self.after(30_000, Event::Control(ControlEvent::Commit { number, term }));
            return Ok(());
        }
        match self.control.commit(number) {
            Some(applied) => self.applied(applied, true),
            None => Ok(()),
        }
    }

    /// A command is applied; whoever asked for it may learn so.
    fn applied(&mut self, applied: Applied, is_known: bool) -> Verdict {
        let Applied { asked, answer, index } = applied;
        self.trace.add(index);
        self.trace.add_encoded((&asked.command, &answer));
        let before = self.control.state(index - 1).clone();
        let after = self.control.state(index).clone();
        self.trace.add_encoded(after.configurations());
        self.account(&asked.command, &answer, &before, &after)?;
        self.check_generations(&asked.command, &before, &after)?;
        if after.version > before.version {
            self.view = self.control.view(&after);
            self.oracles.compiled(&self.view.clone());
        }
        for node in self.nodes() {
            self.learn_soon(node);
        }
        self.strike(asked.by, index);
        if let Asker::Start(node, life) = asked.by {
            let event = match answer {
                Ok(Response::Started { incarnation, .. }) => Event::Boot { node, life, incarnation, index },
                // Another start of it was recorded meanwhile, of a process that is gone.
                _ => Event::Start { node, life },
            };
            self.after(20_000, event);
            return Ok(());
        }
        let is_hushed = self.ambush_applied(&asked.command);
        let is_lost = !is_known || is_hushed || (!self.is_calm && self.dice.percent(10));
        if let Asker::Archive(_, tag) = asked.by
            && !is_lost
        {
            self.archive.lake.lock().outcomes.insert(tag, (index, answer.map(drop)));
        } else if is_lost {
            let delay_us = self.dice.between(300_000, PATIENCE_US);
            self.tell(asked.by, Answer::Unknown, 0, delay_us);
        } else {
            let delay_us = self.dice.between(200, 3_000);
            self.tell(asked.by, Answer::Applied(answer), index, delay_us);
        }
        Ok(())
    }

    /// What a command did to the partitions.
    fn account(
        &mut self,
        command: &Command,
        answer: &Result<Response, Error>,
        before: &Catalog,
        after: &Catalog,
    ) -> Verdict {
        if let (Command::Configure(changes), Ok(Response::Configured(outcomes))) = (command, answer) {
            let taken = changes.iter().zip(outcomes).filter(|(_, outcome)| outcome.is_ok());
            let is_faulty = self.is_faulty();
            for (change, _) in taken {
                let ConfigurationChange { partition, step, .. } = change;
                if let Step::Expel { join } = step {
                    return Err(format!(
                        "replica {join} of partition {partition} holds other rows than most"
                    ));
                }
                before.configuration(*partition).map_or(Ok(()), |before| steps::check(before, change))?;
                if let (Step::Retire { .. }, Some(held)) = (step, after.configuration(*partition)) {
                    balance::retired(after, held)?;
                    self.oracles.recoveries.floors.remove(partition);
                }
                let is_handed_over = matches!(step, Step::HandOver { .. });
                self.seen.handed_over += u64::from(is_handed_over);
                self.seen.handed_over_under_fault += u64::from(is_handed_over && is_faulty);
                self.seen.fills += u64::from(matches!(step, Step::Admit { .. }));
                self.seen.removals += u64::from(matches!(step, Step::Remove { .. }));
                self.seen.yielded += u64::from(matches!(step, Step::Yield { .. }));
                self.seen.waived += u64::from(matches!(step, Step::Waive { .. }));
                self.seen.stale += u64::from(matches!(step, Step::RemoveStale { .. }));
                self.seen.retired += u64::from(matches!(step, Step::Retire { .. }));
            }
        }
        self.say(|| format!("applied {command:?}"));
        self.seen.disk_faults += u64::from(matches!(command, Command::FailDisk { .. }));
        let is_link_drain = matches!(command, Command::SetLinkFault { cut_from, .. } if !cut_from.is_empty());
        self.seen.link_drains_in_storm += u64::from(is_link_drain && !self.is_calm);
        restarts::applied(before, after)?;
        rollouts::applied(command, before, after, &mut self.seen)?;
        self.seen.planned_restarts += u64::from(after.restart.is_some() && after.restart != before.restart);
        let is_damaged = self.machines.iter().any(|machine| machine.disk.0.lock().was_damaged);
        if is_damaged || matches!(command, Command::ResetLost { .. }) {
            self.oracles.recoveries.floors.clear();
        }
        let pairs = before.configurations().iter().zip(after.configurations());
        for (partition, (was, is)) in (0..).map(PartitionId).zip(pairs) {
            if was != is {
                self.say(|| format!("partition {partition}: {is:?}"));
            }
            let machines = &self.machines;
            // A reset or a recovery may choose a copy in the memory of a node whose disk has failed. The disk
            // gets it before the first commit.
            let last = self.oracles.of(partition).timeline().entries.last();
            let is_unwritten = was.start.inherited.is_some()
                && last.is_none_or(|entry| entry.position.generation < was.generation);
            let is_alive = |replica: &embergrid_catalog::Replica| {
                let machine = &machines[replica.node.0 as usize - 1];
                let core = machine.process.as_ref().and_then(|process| process.core(partition));
                let lacks_generation =
                    is_unwritten && before.member(replica.node).is_some_and(|member| member.has_disk_fault);
                let is_incomplete = machine.is_unsynced || machine.is_behind || lacks_generation;
                let is_on_disk = self.plan.durable && !is_incomplete && !machine.disk.0.lock().was_damaged;
                is_on_disk || core.is_some_and(|core| core.reader().join() == replica.join)
            };
            losses::follows(&mut self.oracles, self.now_us, partition, was, is, is_alive)?;
            self.seen.recoveries += u64::from(is.generation > was.generation && is.start.inherited.is_some());
            self.seen.lost += u64::from(is.is_lost() && !was.is_lost());
            self.check_copies(partition)?;
            let moved = was.primary != is.primary && !is.is_lost() && was.generation == is.generation;
            if moved && !is.handed_over {
                self.seen.promotions += 1;
                // A primary yields to the copy that has more, wherever that is.
                if !matches!(command, Command::Configure(changes) if changes.iter().any(|change| change.partition == partition && matches!(change.step, Step::Yield { .. })))
                {
                    heirs::check(after, is)?;
                }
            }
        }
        Ok(())
    }

    fn look_after_control(&mut self) -> Verdict {
        self.after(LOOK_EVERY_US, Event::Control(ControlEvent::Look));
        for node in self.nodes() {
            if self.machine(node).applied < self.control.index() {
                self.learn_soon(node);
            }
        }
        if self.control.leader.is_some_and(|leader| self.leads(leader) && !self.avoids_leading(leader)) {
            self.control.leaderless_since_us = None;
            return Ok(());
        }
        let since_us = *self.control.leaderless_since_us.get_or_insert(self.now_us);
        let patience_us = ELECTION_US + self.dice.below(300_000);
        if self.control.term > 0 && self.now_us < since_us + patience_us { Ok(()) } else { self.elect() }
    }

    /// Somebody who hears a majority leads from now on.
    pub(in crate::cluster) fn elect(&mut self) -> Verdict {
        let fit = self.candidates();
        if fit.is_empty() {
            return Ok(());
        }
        let leader = self.dice.one_of(&fit);
        let before = self.control.leader;
        self.seen.elections += u64::from(self.control.term > 0);
        self.trace.add(leader);
        self.say(|| format!("node {leader} leads the control group"));
        let (applied, gone) = self.control.elect(&mut self.dice, leader);
        for applied in applied {
            self.applied(applied, false)?;
        }
        for asked in gone {
            match asked.by {
                Asker::Start(..) => self.reject(&asked),
                by => {
                    let delay_us = self.dice.between(1_000, 1_000_000);
                    self.tell(by, Answer::Unknown, 0, delay_us);
                }
            }
        }
        if let Some(before) = before.filter(|before| *before != leader) {
            // The old leader learns so from the new one, or from the first voter that answers its heartbeat
            // with the new term. A storm leaves out the second way, so that stale leaders live longer.
            let hears_a_voter = self.is_calm && self.leads(before);
            let hears = hears_a_voter || self.network.connects(before.into(), leader.into());
            let delay_us = self.dice.between(1_000, if hears { 50_000 } else { 8_000_000 });
            self.within_after(before, delay_us, Inner::Deposed);
        }
        let term = self.control.term;
        let delay_us = self.dice.between(1_000, 60_000);
        self.within_after(leader, delay_us, Inner::TakeLead { term });
        Ok(())
    }

    fn learn_soon(&mut self, node: NodeId) {
        let slow = !self.is_calm && self.dice.percent(10);
        let delay_us = if slow { self.dice.between(5_000, 300_000) } else { self.dice.between(300, 5_000) };
        self.after(delay_us, Event::Control(ControlEvent::Learn(node)));
    }

    /// A node applies one more command, or sees where several lead, if it hears of it.
    fn learn(&mut self, node: NodeId) -> Verdict {
        let now_us = self.now_us;
        let index = self.control.index();
        let Some(leader) = self.control.leader else { return Ok(()) };
        let machine = self.machine(node);
        let applied = machine.applied;
        if !machine.is_running(now_us) || applied >= index {
            return Ok(());
        }
        if !self.machine(leader).is_running(now_us) || !self.network.connects(node.into(), leader.into()) {
            return Ok(());
        }
        let next = if self.skips && self.dice.percent(60) { index } else { applied + 1 };
        self.say(|| format!("node {node} learns {next}"));
        self.follow(node, next)?;
        if next < index {
            let delay_us = self.dice.below(300);
            self.after(delay_us, Event::Control(ControlEvent::Learn(node)));
        }
        Ok(())
    }
}
