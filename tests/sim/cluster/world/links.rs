//! Shows the oracles each primary together with its backups.

use embergrid_core::partition::Core;
use embergrid_types::{NodeId, PartitionId};

use super::{PARTITIONS, World};
use crate::cluster::oracle::{Verdict, leases};

impl World {
    /// Checks the leases and the progress of the partitions that a node serves.
    pub(super) fn check_links(&mut self, node: NodeId) -> Verdict {
        let machine = &self.machines[node.0 as usize - 1];
        let Some(process) = &machine.process else { return Ok(()) };
        let cores = (0..PARTITIONS).filter_map(|partition| process.core(PartitionId(partition)));
        for primary in cores.filter(|core| core.is_serving()) {
            let partition = primary.partition();
            let held = primary.configuration();
            for replica in held.in_sync.iter().filter(|replica| replica.node != node) {
                let other = &self.machines[replica.node.0 as usize - 1];
                let is_it = |core: &&Core| core.reader().join() == replica.join && core.is_verified();
                let backup = other.process.as_ref().and_then(|process| process.core(partition)).filter(is_it);
                let place =
                    |broken| format!("partition {partition}, nodes {node} and {}: {broken}", replica.node);
                if let Some(backup) = backup {
                    leases::check_grant((primary, &machine.clock), (backup, &other.clock), self.now_us)
                        .map_err(place)?;
                }
                // A hand-over suspends the comparisons.
                if held.successor.is_none() {
                    let primary = (node, process.setup.incarnation, primary);
                    self.oracles
                        .links
                        .check(primary, (*replica, backup), &self.timing, self.now_us)
                        .map_err(place)?;
                }
            }
        }
        Ok(())
    }
}
