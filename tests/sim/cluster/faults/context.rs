//! What happens to a map with context, together with other trouble.

use super::super::world::World;
use crate::dice::Dice;

impl World {
    pub(super) fn disturb_purchases(&mut self, dice: &mut Dice) -> Option<String> {
        match dice.below(100) {
            0..20 => self.upgrade(),
            20..30 => {
                let (node, for_us) = (self.any_node(dice), dice.between(100_000, 800_000));
                self.machine(node).full_until_us = self.now_us + for_us;
                Some(format!("node {node} is at its memory limit for {for_us} us"))
            }
            _ => None,
        }
    }
}
