//! Faults of connectors, injected together with other faults.

use embergrid_catalog::{Command, ConnectorCommand, Durability};
use embergrid_types::PartitionId;

use super::super::{
    events::Event,
    world::{PARTITIONS, World},
};
use crate::{
    dice::Dice,
    readings::{SINKS, SOURCE},
};

impl World {
    pub(super) fn disturb_connectors(&mut self, dice: &mut Dice) -> Option<String> {
        match dice.below(100) {
            0..10 => self.upgrade(),
            10..20 => Some(self.reach_memory_limit(dice)),
            20..25 => self.pause_connector(dice),
            25..30 if !self.reads_table() && !self.plan.upstream => {
                self.connectors.topic.grow().map(|splits| format!("the topic grows to {splits} splits"))
            }
            36..50 if self.plan.upstream => self.add_copy(),
            _ if self.plan.only_moves || self.has_one_writer() => None,
            30..32 => self.kill_holders(dice),
            32..36 if self.durability == Durability::Async => self.kill_holders(dice),
            _ => None,
        }
    }

    /// The operator resumes it soon.
    fn pause_connector(&mut self, dice: &mut Dice) -> Option<String> {
        let name = dice.one_of(&[SOURCE, SINKS[0], SINKS[1]]);
        let id = self.control.latest().connector(name).ok()?.id;
        self.order(Command::Connector(ConnectorCommand::Pause(id)));
        Some(format!("the connector {name} is paused"))
    }

    /// A partition loses records, and readers on other nodes live to see the gap.
    fn kill_holders(&mut self, dice: &mut Dice) -> Option<String> {
        let partition = PartitionId(dice.below(u64::from(PARTITIONS)) as u16);
        let held = self.control.latest().configuration(partition)?.clone();
        for node in held.in_sync.iter().map(|replica| replica.node) {
            self.end(node);
            if self.plan.durable && !self.is_one_behind() {
                self.machine(node).disk.0.lock().drop_unsynced();
                self.cut_power(node, dice.roll());
            }
            self.after(dice.between(10_000, 300_000), Event::PowerOn(node));
        }
        self.connectors.delay_reviews(self.now_us + dice.between(1_000_000, 4_000_000));
        Some(format!("the holders of partition {partition} lose power"))
    }
}
