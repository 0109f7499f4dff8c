//! A link stays down until the cluster has got around it (protocol rules 105 and 106).

use embergrid_types::NodeId;

use super::{CHANCES, Event, World};
use crate::{
    cluster::oracle::{Verdict, ensure},
    dice::Dice,
};

/// The time limit. It is shorter than the timeout of a learner, so one that is behind the link is noticed.
const PATIENCE_US: u64 = 9_000_000;

impl World {
    /// In a third of the seeds, cuts one link of the healthy cluster, one way or both, and repairs it once
    /// one of its ends is drained.
    pub(super) fn outlast_bad_link(&mut self) -> Verdict {
        let mut dice = Dice::fork(self.seed, CHANCES - 2);
        let catalog = self.control.latest();

        // A stop that the storm has begun would be a second fault. The catalog knows nothing of one whose
        // command it has rejected.
        let is_stopping = catalog.members().any(|member| !member.stays())
            || self.queue.values().any(|event| matches!(**event, Event::Stop { .. }));
        if self.plan.only_moves || is_stopping || !dice.percent(33) {
            return Ok(());
        }
        let from = self.any_node(&mut dice);
        let to = self.any_node(&mut dice);
        if from == to {
            return Ok(());
        }

        self.say(|| format!("the link from node {from} to node {to} stays down"));
        self.network.cut(from.into(), to.into(), u64::MAX);
        if dice.percent(50) {
            self.network.cut(to.into(), from.into(), u64::MAX);
        }

        let until_us = self.now_us + PATIENCE_US;
        while let Some(harm) = self.harm_of_link([from, to]) {
            ensure(self.now_us < until_us, || {
                format!("the link from node {from} to node {to} is down: {harm}")
            })?;
            let look_us = self.now_us + 50_000;
            while self.now_us < look_us {
                self.step()?;
            }
        }

        self.seen.outlasted_links += 1;
        self.network.heal();
        self.flow_again();
        Ok(())
    }

    /// The reason why a bad link is still worse than the crash of one of its ends, if there is one.
    fn harm_of_link(&self, ends: [NodeId; 2]) -> Option<String> {
        let catalog = self.control.latest();
        if self.control.leader.is_none_or(|leader| ends.contains(&leader)) {
            return Some(format!("the control leader is {:?}", self.control.leader));
        }

        let staying = catalog.staying();
        let out: Vec<_> = catalog.members().filter(|member| !member.stays()).collect();
        if !matches!(out[..], [member] if member.is_up() && ends.contains(&member.node.id)) {
            return Some(format!("the nodes that take replicas are {staying:?}"));
        }

        // As after a crash, too few nodes may be left for a commit, and then nothing can move.
        if staying.len() < usize::from(catalog.min_in_sync) {
            return None;
        }
        let wanted = catalog.replicas_wanted().min(staying.len());
        let unsettled = catalog.configurations().iter().find(|held| {
            let copies = held.in_sync.iter().filter(|replica| staying.contains(&replica.node)).count();
            copies < wanted || !held.primary_node().is_some_and(|node| staying.contains(&node))
        });
        unsettled.map(|held| format!("a partition still depends on the drained node: {held:?}"))
    }
}
