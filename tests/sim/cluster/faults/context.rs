//! What happens to a map with context, together with other trouble.

use super::super::world::World;
use crate::{dice::Dice, purchases};

impl World {
    pub(super) fn disturb_purchases(&mut self, dice: &mut Dice) -> Option<String> {
        match dice.below(100) {
            0..20 => self.upgrade(),
            20..30 => Some(self.reach_memory_limit(dice)),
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
