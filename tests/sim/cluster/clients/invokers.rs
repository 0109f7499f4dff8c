//! Calls of the processor: on the few keys that other clients write too, and on more that mostly wait for
//! jobs.

use embergrid_core::partition::{Op, Outcome};
use embergrid_types::{Error, Key};

use super::{Deed, Desk, Work};
use crate::{
    grid,
    processors::{self, READ, REMOVE, TRAP},
};

pub(super) struct Invoker;

impl Work for Invoker {
    fn next(&mut self, desk: &mut Desk<'_>) -> Option<Deed> {
        let dice = &mut *desk.dice;
        let map = grid::map_id(desk.view, dice.one_of(&processors::MAPS));
        let keys = dice.one_of(&[4, 48]);
        let argument = dice.one_of(&["1", "1", "1", "1", "1", "0", READ, REMOVE, TRAP]);
        Some(Deed::Write(map, Key::from(dice.below(keys) as i64), Op::Invoke(processors::call(argument))))
    }

    fn written(&mut self, _: &mut Desk<'_>, _: &Key, _: &Op, _: Option<&Result<Outcome, Error>>) {}

    fn is_patient(&self) -> bool {
        true
    }
}
