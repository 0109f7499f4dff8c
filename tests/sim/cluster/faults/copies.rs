//! Disks that are well-formed and behind: an older copy is put back, whole or in part, or a log is cut short
//! after its sync.

use embergrid_catalog::{Configuration, Replica};
use embergrid_types::{NodeId, PartitionId};

use crate::{
    cluster::{events::Event, world::World},
    dice::Dice,
};

impl World {
    /// Puts something back, if the run allows it, or else copies the data folders of all nodes.
    pub(super) fn use_copies(&mut self, dice: &mut Dice) -> Option<String> {
        let node = self.any_node(dice);
        let what = if self.plan.puts_back(self.seed) {
            self.put_back_folder(node, dice)
        } else if self.plan.damages(self.seed) && dice.percent(50) {
            self.set_back_files(node, dice)
        } else {
            None
        };
        what.or_else(|| {
            self.machines.iter().for_each(|machine| machine.disk.0.lock().keep_copy());
            Some("the data folders are copied".to_owned())
        })
    }

    /// A node's files are changed in a way that they show by themselves (protocol rule 45).
    fn set_back_files(&mut self, node: NodeId, dice: &mut Dice) -> Option<String> {
        let what = self.machine(node).disk.0.lock().set_back_files(dice)?;
        self.seen.set_back += 1;
        self.end(node);
        self.after(dice.between(10_000, 1_000_000), Event::PowerOn(node));
        Some(format!("node {node} is killed, and {what}"))
    }

    /// A node starts from an older copy of its whole folder, which only the other replicas can tell (protocol
    /// rule 46). If it does so at once, it is a clone that takes the place of its original.
    fn put_back_folder(&mut self, node: NodeId, dice: &mut Dice) -> Option<String> {
        if !self.may_be_behind(node) || !self.machine(node).disk.0.lock().put_back_copy() {
            return None;
        }
        self.seen.put_back += 1;
        self.machine(node).is_behind = true;
        let is_clone = dice.percent(30);
        let killed = if is_clone || dice.percent(30) {
            vec![node]
        } else {
            self.members().map(|machine| machine.node).collect()
        };
        for killed in &killed {
            self.end(*killed);
            let latest_us = if is_clone { 10_000 } else { dice.one_of(&[100_000, 2_500_000]) };
            self.after(dice.between(1_000, latest_us), Event::PowerOn(*killed));
        }
        Some(format!("nodes {killed:?} are killed, and the folder of node {node} is put back from a copy"))
    }

    /// Whether every partition has all its rows on another node: nothing promises to survive more.
    fn may_be_behind(&mut self, node: NodeId) -> bool {
        let has_other = |held: &Configuration| held.in_sync.iter().any(|replica| replica.node != node);
        !self.is_one_behind()
            && self.machines.iter().all(|machine| !machine.is_unsynced)
            && self.control.latest().configurations().iter().all(has_other)
    }

    /// Whether a replica may still count on a folder that was put back.
    pub(super) fn is_one_behind(&mut self) -> bool {
        let catalog = self.control.latest().clone();
        for machine in self.machines.iter_mut().filter(|machine| machine.is_behind) {
            let is_verified = |(partition, held): (PartitionId, &Configuration)| {
                let is_here = |replica: &Replica| replica.node == machine.node;
                let core = machine.process.as_ref().and_then(|process| process.core(partition));
                // Until the node starts again, the admission of its learner may be under way.
                let learners = if machine.process.is_none() { &held.learners[..] } else { &[] };
                !held.in_sync.iter().chain(&held.eligible).chain(learners).any(is_here)
                    || core.is_some_and(|core| core.is_verified())
            };
            machine.is_behind = !(0..).map(PartitionId).zip(catalog.configurations()).all(is_verified);
        }

        self.machines.iter().any(|machine| machine.is_behind)
    }
}
