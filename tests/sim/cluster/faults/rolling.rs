//! What happens to a map with rolling features, together with other trouble.

use super::super::world::World;
use crate::{
    dice::Dice,
    payments::{self, STAGES},
};

impl World {
    pub(super) fn disturb_payments(&mut self, dice: &mut Dice) -> Option<String> {
        match dice.below(100) {
            0..25 => self.upgrade(),
            25..45 => self.add_features(),
            // A leap would end the window of the idempotency keys while their writes are retried.
            45..55 if !self.plan.keyed => {
                // About as long as an idle card is kept.
                let ms = dice.between(60_000, 66_000) as i64;
                self.machines.iter_mut().for_each(|machine| machine.clock.leap(ms));
                Some(format!("the time of day leaps by {ms} ms"))
            }
            _ => None,
        }
    }

    fn add_features(&mut self) -> Option<String> {
        let stages = payments::stages(self.control.latest().map(payments::MAP).ok()?) + 1;
        (stages <= STAGES.len()).then(|| {
            self.order(payments::define(stages));
            format!("the payments get their stage {stages} of features")
        })
    }
}
