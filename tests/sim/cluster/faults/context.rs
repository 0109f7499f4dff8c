//! What happens to a map with context, together with other trouble.

use super::super::world::World;
use crate::dice::Dice;
use crate::purchases;

impl World {
    pub(super) fn disturb_purchases(&mut self, dice: &mut Dice) -> Option<String> {
        match dice.below(100) {
            0..20 => self.upgrade(),
            20..30 => {
                let (node, for_us) = (self.any_node(dice), dice.between(100_000, 800_000));
                self.machine(node).full_until_us = self.now_us + for_us;
                Some(format!("node {node} is at its memory limit for {for_us} us"))
            }
            30..42 => self.add_series(),
            _ => None,
        }
    }

    fn add_series(&mut self) -> Option<String> {
        let map = self.control.latest().map(purchases::MAP).ok().filter(|map| !purchases::has_added(map))?;
        self.order(purchases::define(map.enrichment.deadline_ms, true));
        Some("the purchases get their added series".into())
    }
}
