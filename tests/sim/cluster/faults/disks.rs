//! All nodes are down at once, machines lose power, and disks are damaged, fill up, hang and fail.

use embergrid_catalog::Durability;
use embergrid_types::{NodeId, PartitionId};

use crate::{
    cluster::{
        events::Event,
        world::{PARTITIONS, World},
    },
    dice::Dice,
};

impl World {
    pub(super) fn break_disks(&mut self, dice: &mut Dice) -> Option<String> {
        let node = self.any_node(dice);
        let disk = self.machine(node).disk.clone();
        let may_damage = self.plan.damages(self.seed);

        let what = match dice.below(100) {
            0..35 => return Some(self.blackout(dice)),
            35..50 => {
                let longest_us = dice.one_of(&[1_500_000, 1_500_000, 8_000_000]);
                let hangs = dice.percent(30);
                let for_us = dice.between(50_000, longest_us);
                let mut disk = disk.0.lock();
                disk.hangs = hangs;
                disk.is_full = !hangs;
                self.after(for_us, Event::FreeDisk(node));
                format!("{} for {for_us} us", if hangs { "hangs" } else { "is full" })
            }
            50..58 if may_damage => {
                disk.0.lock().fails_sync = true;
                "fails its next sync".to_owned()
            }
            58..85 if may_damage => format!("is damaged: {}", disk.0.lock().damage(dice)?),
            _ => {
                disk.0.lock().set_fuse(Some(dice.between(1, 30)));
                "sees its process die soon".to_owned()
            }
        };
        Some(format!("the disk of node {node} {what}"))
    }

    fn blackout(&mut self, dice: &mut Dice) -> String {
        self.seen.blackouts += 1;
        let percent = dice.one_of(&[0, 50, 100]);
        for node in self.members().map(|machine| machine.node).collect::<Vec<_>>() {
            self.end(node);
            if dice.percent(percent) {
                self.cut_power(node, dice.roll());
            }
            let latest_us = dice.one_of(&[100_000, 300_000, 2_000_000]);
            self.after(dice.between(10_000, latest_us), Event::PowerOn(node));
        }
        let best = (0..PARTITIONS)
            .map(PartitionId)
            .filter_map(|partition| Some((partition, self.best_on_disk(partition)?)));
        self.oracles.recoveries.floors = best.collect();
        format!("all nodes are killed, and {percent} % of their machines lose power")
    }

    /// The oracle of rolling features knows one generation, so no loss is risked there, nor beside a folder
    /// that is behind.
    pub(super) fn cut_power(&mut self, node: NodeId, roll: u64) {
        let may_lose = self.durability == Durability::Async;
        if !(may_lose && (self.plan.rolling || self.is_one_behind())) {
            self.machine(node).disk.0.lock().lose_power(&mut Dice::new(roll));
            self.machine(node).is_unsynced |= may_lose;
            self.oracles.recoveries.floors.clear();
        }
    }

    /// A process ends because it cannot use its disk. It may be that the power has gone.
    pub(in crate::cluster) fn abort_process(&mut self, node: NodeId) {
        self.end(node);
        let roll = self.dice.roll();
        let back_us = self.dice.between(20_000, 1_000_000);
        if roll.is_multiple_of(2) {
            self.cut_power(node, roll);
        }
        self.after(back_us, Event::PowerOn(node));
    }
}
