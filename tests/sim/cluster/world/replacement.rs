//! A node is replaced by an empty one, and another crashes as soon as the new one passes its startup check.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
};

use embergrid_catalog::{
    ClusterHealth, Member, Observations, voters,
    voters::{Change, Standing},
};
use embergrid_types::NodeId;

use super::World;
use crate::cluster::oracle::Verdict;

/// The time limit for each phase.
const PHASE_US: u64 = 30_000_000;

impl World {
    /// Runs the scenario under the load of the clients. The startup check ignores votes unless it
    /// `counts_votes`.
    pub(crate) fn replace_and_crash(&mut self, counts_votes: bool) -> Verdict {
        let from_us = self.dice.between(1_000_000, 2_000_000);
        self.run_until("the time passes", |world| world.now_us >= from_us)?;
        let gone = self.any_founder();
        let new = NodeId(self.founders + 1);
        self.join();
        self.end(gone);
        self.machine(gone).is_member = false;
        self.run_until("the new node starts", |world| world.has_started(new, gone, counts_votes))?;

        let others: Vec<_> = (1..=self.founders).map(NodeId).filter(|node| *node != gone).collect();
        let crashed = self.dice.one_of(&others);
        self.end(crashed);
        self.run_until("the cluster fails over", |world| {
            let catalog = world.control.latest();
            catalog
                .configurations()
                .iter()
                .all(|held| held.primary_node().is_some_and(|node| catalog.is_up(node)))
                && !catalog.is_up(crashed)
        })?;
        self.heal()?;
        if self.seen.lost == 0 { Ok(()) } else { Err("a partition was lost".into()) }
    }

    fn run_until(&mut self, what: &str, is_so: impl Fn(&World) -> bool) -> Verdict {
        let until_us = self.now_us + PHASE_US;
        let mut reconcile_us = 0;
        while !is_so(self) {
            if self.now_us > until_us {
                return Err(format!("timed out before {what}: the voters are {:?}", self.voters));
            }
            if self.now_us >= reconcile_us {
                self.reconcile_voters();
                // The vote may move before or after the replicas.
                reconcile_us = self.now_us + self.dice.between(200_000, 6_000_000);
            }
            self.step()?;
        }
        Ok(())
    }

    /// One round of the leader's reconciliation. The change of membership is atomic here.
    fn reconcile_voters(&mut self) {
        let standing = |member: &Member| if member.is_up() { Standing::Ready } else { Standing::Silent };
        let members: BTreeMap<_, _> =
            self.control.latest().members().map(|member| (member.node.id, standing(member))).collect();
        let zones = self.control.latest().zones();
        if self.control.leader.is_some_and(|leader| self.leads(leader))
            && let Some(Change::Voters(next)) = voters::next(
                slice::from_ref(&self.voters),
                &members.keys().copied().collect(),
                &members,
                &zones,
                self.control.leader,
            )
        {
            self.voters = next;
        }
    }

    /// The startup check of `node`, by the catalog as it has applied it.
    fn has_started(&self, node: NodeId, gone: NodeId, counts_votes: bool) -> bool {
        let machine = &self.machines[node.0 as usize - 1];
        machine.process.is_some() && {
            let catalog = self.control.state(machine.applied);
            let lacks_voter =
                counts_votes && voters::lacks_voter(slice::from_ref(&self.voters), catalog, &BTreeSet::new());
            let observed = Observations { lacks_voter, unreached: [gone].into(), ..Observations::default() };
            ClusterHealth::new(catalog, &observed).holdup(catalog, node).is_none()
        }
    }
}
