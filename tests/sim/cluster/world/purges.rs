//! Purges (rule 96): the operator begins and enforces them, and searches the disks of the nodes that report
//! them as done.

use std::collections::BTreeSet;

use embergrid_catalog::Command;
use embergrid_types::{CatalogVersion, MapId, NodeId, PartitionId};

use super::{
    super::{
        machine::Machine,
        oracle::{Verdict, purges},
    },
    PARTITIONS, World,
};

impl World {
    /// The operator's turn. Two of three seeds have no purges, so that their logs grow long.
    pub(super) fn purge(&mut self) -> Verdict {
        let purge = self.control.latest().purge.clone();
        if purge.is_running() {
            self.order(Command::EnforcePurge(purge.begun()));
        }
        let purges = self.plan.durable && !self.plan.only_moves && self.seed % 3 == 1;
        if purges && !self.is_calm && self.dice.percent(25) {
            self.check_purged()?;
            let maps: Vec<MapId> = self.view.maps.keys().copied().collect();
            let map = self.dice.one_of(&maps);
            self.order(Command::BeginPurge { map });
        }
        Ok(())
    }

    /// A node that has not finished the last purge.
    pub(super) fn unpurged_node(&self) -> Option<NodeId> {
        let begun = Some(self.control.latest().purge.begun()).filter(|begun| begun.0 > 0)?;
        self.members().find(|machine| !has_purged(machine, begun)).map(|machine| machine.node)
    }

    /// Searches the files of the nodes that report the last enforced purge as done.
    pub(super) fn check_purged(&mut self) -> Verdict {
        let purge = &self.control.latest().purge;
        // The catalog lists the map of a purge from its beginning, but the idempotency keys of that map keep
        // their rows until it is enforced.
        if self.plan.keyed && purge.is_running() {
            return Ok(());
        }
        // A loss may bring a removed row back.
        let intact = (0..PARTITIONS).map(|at| self.oracles.of(PartitionId(at))).filter(|of| !of.is_waived());
        // A replaced row stays among the unarchived changes until the archive has it.
        let is_purged = |map, view| purge.covers(self.plan.keyed.then_some(map), view) && !self.plan.archive;
        let rows: BTreeSet<_> = intact.flat_map(|of| purges::dead_rows(of.timeline(), is_purged)).collect();
        for machine in
            self.machines.iter().filter(|machine| !rows.is_empty() && has_purged(machine, purge.enforced()))
        {
            self.seen.purged_disks += 1;
            for (file, bytes) in machine.disk.0.lock().files() {
                if let Some(at) = purges::find(&rows, &bytes) {
                    return Err(format!("node {} has a purged row at byte {at} of {file}", machine.node));
                }
            }
        }
        Ok(())
    }
}

fn has_purged(machine: &Machine, purge: CatalogVersion) -> bool {
    machine.process.as_ref().is_some_and(|process| process.has_purged(purge))
}
