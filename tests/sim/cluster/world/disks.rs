//! Nodes that start from their disks.

use std::sync::Arc;

use embergrid_base::types::{NodeId, PartitionId, Position, Result, Timestamp};
use embergrid_core::{
    catalog::{Durability, Replica},
    storage::{Options, Recovery, Replayed},
};

use super::World;
use crate::{
    cluster::{disk::FaultyDisk, events::Inner},
    dice::Dice,
};

impl World {
    /// Reads a node's disk, unless its process has done so. False if it cannot be used: then the process ends.
    pub(super) fn read_disk(&mut self, node: NodeId) -> bool {
        if self.durability == Durability::Off || self.machine(node).recovered.is_some() {
            return true;
        }
        let disk = self.machine(node).disk.clone();
        let Ok(recovered) = self.recover(node, disk) else {
            self.abort_process(node);
            return false;
        };
        self.seen.damaged += u64::from(!recovered.1.damages().is_empty());
        self.machine(node).recovered = Some(recovered);
        true
    }

    fn recover(&self, node: NodeId, disk: Arc<FaultyDisk>) -> Result<(Recovery, Replayed)> {
        // Small, so that segments and snapshots come and go all the time.
        let mut dice = Dice::new(self.seed);
        let options = Options {
            node,
            boot: Some(disk.0.lock().boot.to_string()),
            durability: self.durability,
            segment_bytes: dice.one_of(&[2 << 10, 16 << 10]),
            replay_bytes: dice.one_of(&[4 << 10, 64 << 10]),
            retain_ms: i64::MAX,
            retain_bytes: dice.one_of(&[0, 64 << 10, u64::MAX]),
            reserve_bytes: 1,
        };
        let recovery = Recovery::open(disk, options, Timestamp(0))?;
        let replayed = recovery.replay(&|_| true, &self.limits, 0, &mut |_| {})?;
        Ok((recovery, replayed))
    }

    /// The last committed entry of a partition that the disk of any in-sync replica has.
    pub(in crate::cluster) fn best_on_disk(&self, partition: PartitionId) -> Option<Position> {
        let on_disk = |replica: &Replica| {
            let copy = self.machines[replica.node.0 as usize - 1].disk.0.lock().clone();
            let (_, replayed) = self.recover(replica.node, Arc::new(FaultyDisk(copy.into()))).ok()?;
            let state = replayed.into_states().find(|(of, _)| *of == partition)?.1?;
            let held = state.tail().map(|entry| entry.position).chain([state.committed()]);
            held.filter(|position| {
                position.epoch.0 > 0 && self.oracles.of(partition).timeline().is_here(*position)
            })
            .max()
        };
        self.control.latest().configuration(partition)?.in_sync.iter().filter_map(on_disk).max()
    }

    /// The threads of a node's storage have a turn. A node whose disk has failed ends.
    pub(super) fn tend_disk(&mut self, node: NodeId) {
        let machine = &mut self.machines[node.0 as usize - 1];
        let Some(process) = &mut machine.process else { return };
        process.tend_disk(machine.clock.now(self.now_us), &mut self.dice, &mut self.seen);
        if process.disk.as_ref().is_some_and(|disk| disk.storage.failure().is_some()) {
            return self.abort_process(node);
        }
        let pause_us = self.dice.between(2_000, 60_000);
        self.within_after(node, pause_us, Inner::Disk);
    }

    /// Begins the sync that a worker waits for. Now and then it takes long.
    pub(super) fn begin_sync(&mut self, node: NodeId) {
        if self.machine(node).process.as_mut().is_some_and(|process| process.begin_sync()) {
            let longest_us = if !self.is_calm && self.dice.percent(1) { 200_000 } else { 4_000 };
            let delay_us = self.dice.between(200, longest_us);
            self.within_after(node, delay_us, Inner::Synced);
        }
    }
}
