//! Nodes that start from their disks.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_catalog::{Configuration, Durability, Replica};
use embergrid_core::{
    partition::LogRange,
    storage::{Options, RecoveredState, Recovery},
};
use embergrid_types::{NodeId, PartitionId, Position, Result, Seq, Timestamp};

use super::{PARTITIONS, World};
use crate::{
    cluster::{
        disk::{FaultyDisk, State},
        events::Inner,
        oracle::{Verdict, ensure},
    },
    dice::Dice,
};

/// The longest sync of a disk that does not hang.
pub(super) const SLOW_SYNC_US: u64 = 200_000;

impl World {
    /// Reads a node's disk, unless its process has done so. False if it cannot be used: then the process
    /// ends.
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

    fn recover(&self, node: NodeId, disk: Arc<FaultyDisk>) -> Result<(Recovery, RecoveredState)> {
        let options = self.storage_options(node, &disk);
        let recovery = Recovery::open(disk, options, Timestamp(0))?;
        let on_disk = recovery.read(&|_| true, &self.limits, 0, &mut |_| {})?;
        Ok((recovery, on_disk))
    }

    /// Small, so that segments and snapshots come and go all the time. Each of them syncs, so with connectors
    /// they are larger, and a loss of power takes more records.
    fn storage_options(&self, node: NodeId, disk: &FaultyDisk) -> Options {
        let mut dice = Dice::new(self.seed);
        let scale = if self.plan.connectors { 16 } else { 1 };
        Options {
            node,
            boot: Some(disk.0.lock().boot.to_string()),
            durability: self.durability,
            segment_bytes: scale * dice.one_of(&[2 << 10, 16 << 10]),
            recovery_bytes: scale * dice.one_of(&[4 << 10, 64 << 10]),
            retain_ms: i64::MAX,
            retain_bytes: dice.one_of(&[0, 64 << 10, u64::MAX]),
            purge_grace_ms: 300,
            reserve_bytes: 1,
        }
    }

    /// Where nothing fails and no segment is deleted, every replica has the whole log on disk, whenever it
    /// came (rule 43).
    pub(super) fn check_retention(&self) -> Verdict {
        if !self.plan.only_moves {
            return Ok(());
        }

        for partition in (0..PARTITIONS).map(PartitionId) {
            let held = self.control.latest().configuration(partition).ok_or("lost")?;
            for Replica { node, .. } in &held.in_sync {
                let machine = &self.machines[node.0 as usize - 1];
                let keeps_all = self.storage_options(*node, &machine.disk).retain_bytes == u64::MAX;
                if !keeps_all {
                    continue;
                }
                let Some(process) = &machine.process else { continue };
                let Some(disk) = &process.disk else { continue };
                let Some(core) = process.core(partition) else { continue };

                let Seq(upto) = core.position().seq;
                let range = LogRange {
                    after: held.first_position(),
                    upto: Seq(upto),
                    max_bytes: usize::MAX,
                    may_skip: false,
                };
                let read = disk.storage.read(partition, range).len() as u64;
                ensure(read == upto, || {
                    format!("node {node} can read {read} of {upto} entries of partition {partition}")
                })?;
            }
        }
        Ok(())
    }

    /// The commit points of the replicas on one intact disk. Reading all disks would take a noticeable part
    /// of a run.
    pub(super) fn commit_points(&self) -> Vec<(PartitionId, Replica, Position)> {
        let node = self.any_node(&mut Dice::new(self.seed));
        let machine = &self.machines[node.0 as usize - 1];
        let Some(process) = &machine.process else { return Vec::new() };
        if !self.plan.durable || machine.disk.0.lock().was_damaged {
            return Vec::new();
        }

        let point = |partition| {
            let core = process.core(partition)?;
            Some((
                partition,
                *core.configuration().in_sync.iter().find(|replica| replica.node == node)?,
                core.position(),
            ))
        };
        (0..PARTITIONS).map(PartitionId).filter_map(point).collect()
    }

    /// A few heartbeats later the disk proves those commit points, even if no entry has followed (rules 37
    /// and 89).
    pub(super) fn check_logged(&self, points: &[(PartitionId, Replica, Position)]) -> Verdict {
        let Some(&(_, Replica { node, .. }, _)) = points.first() else { return Ok(()) };
        let copy = self.machines[node.0 as usize - 1].disk.0.lock().clone();
        let (_, on_disk) =
            self.recover(node, Arc::new(FaultyDisk(copy.into()))).map_err(|error| error.to_string())?;
        let logged: BTreeMap<_, _> =
            on_disk.into_states().filter_map(|(of, state)| Some((of, state?.committed().seq))).collect();
        points.iter().try_for_each(|(partition, replica, committed)| {
            let in_sync = &self.control.latest().configuration(*partition).ok_or("lost")?.in_sync;
            let logged = logged.get(partition).copied().unwrap_or_default();
            // A sole replica has no heartbeats.
            ensure(logged >= committed.seq || in_sync.len() == 1 || !in_sync.contains(replica), || {
                format!("node {node} has long committed {committed} of partition {partition}, and its disk proves only {logged}")
            })
        })
    }

    /// The last committed entry of a partition that the disk of any in-sync replica has.
    pub(in crate::cluster) fn best_on_disk(&self, partition: PartitionId) -> Option<Position> {
        let on_disk = |replica: &Replica| {
            let copy = self.machines[replica.node.0 as usize - 1].disk.0.lock().clone();
            let (_, on_disk) = self.recover(replica.node, Arc::new(FaultyDisk(copy.into()))).ok()?;
            let state = on_disk.into_states().find(|(of, _)| *of == partition)?.1?;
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
        if machine.disk.0.lock().hangs {
            process.note_hang();
        } else {
            process.tend_disk(process.now(&machine.clock, self.now_us), &mut self.dice, &mut self.seen);
        }
        if process.disk.as_ref().is_some_and(|disk| disk.storage.failure().is_some()) {
            return self.abort_process(node);
        }
        let pause_us = self.dice.between(2_000, 60_000);
        self.within_after(node, pause_us, Inner::Disk);
    }

    /// A disk has free space and responds again, unless the storm has ended: then it stays as it is for
    /// [`World::outlast_disk`].
    pub(super) fn free_disk(&mut self, node: NodeId) {
        if !self.is_calm {
            self.machine(node).disk.0.lock().mend();
        }
    }

    /// A disk that is full or hangs stays so until it holds up no partition with other replicas (protocol
    /// rule 49).
    pub(super) fn outlast_disk(&mut self, patience_us: u64) -> Verdict {
        let is_faulty = |disk: &State| disk.is_full || disk.hangs;
        let faulty =
            self.members().find(|machine| is_faulty(&machine.disk.0.lock())).map(|machine| machine.node);
        for machine in self.machines.iter().filter(|machine| Some(machine.node) != faulty) {
            machine.disk.0.lock().mend();
        }
        let Some(node) = faulty else { return Ok(()) };
        let has_spare_node = self.members().count() > self.control.latest().replicas_wanted();
        let holds_up = |held: &Configuration| {
            held.in_sync.len() > 1 && held.in_sync.iter().any(|replica| replica.node == node)
        };
        let until_us = self.now_us + patience_us;
        while has_spare_node && self.control.latest().configurations().iter().any(holds_up) {
            ensure(self.now_us < until_us, || format!("node {node} stays in sync with a faulty disk"))?;
            self.step()?;
        }
        self.machine(node).disk.0.lock().mend();
        Ok(())
    }

    /// Begins the sync that a worker waits for. Now and then it takes long.
    pub(super) fn begin_sync(&mut self, node: NodeId) {
        if self.machine(node).process.as_mut().is_some_and(|process| process.begin_sync()) {
            let longest_us = if !self.is_calm && self.dice.percent(1) { SLOW_SYNC_US } else { 4_000 };
            let delay_us = self.dice.between(200, longest_us);
            self.within_after(node, delay_us, Inner::Synced);
        }
    }
}
