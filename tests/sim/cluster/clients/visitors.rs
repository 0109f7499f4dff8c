//! Visitors: cards that share devices and shops. They write their last visit again, or remove it, and know
//! nothing of erasures.

use embergrid_base::row::{Builder, Scalar};
use embergrid_core::partition::{Op, Outcome, PutMode};
use embergrid_types::{Error, Key, KeyRef};

use super::{Deed, Desk, Work};
use crate::{cluster::clock, grid, visits};

#[derive(Default)]
pub(super) struct Visitor {
    last: Option<(Key, Op)>,
    deeds: u64,
}

impl Work for Visitor {
    fn next(&mut self, desk: &mut Desk<'_>) -> Option<Deed> {
        self.deeds += 1;
        let (key, op) = match desk.dice.below(10) {
            0 => self.last.take()?,
            1 => (self.last.take()?.0, Op::Remove { expected: None, want_old: false }),
            _ => self.last.insert(visit(desk)).clone(),
        };
        Some(Deed::Write(grid::map_id(desk.view, visits::MAP), key, op))
    }

    fn written(&mut self, _: &mut Desk<'_>, _: &Key, _: &Op, _: Option<&Result<Outcome, Error>>) {}

    fn is_in_burst(&self) -> bool {
        !self.deeds.is_multiple_of(3)
    }

    fn is_patient(&self) -> bool {
        false
    }
}

fn visit(desk: &mut Desk<'_>) -> (Key, Op) {
    let Desk { dice, oracles, span_us, view } = desk;
    let id = oracles.key_rotation.key(0, 1);
    // Three entities of each kind are in use at a time.
    let [card, device, shop] = [10, 20, 30].map(|slots| oracles.key_rotation.key(slots + dice.below(3), 30));
    let mut row = Builder::new(grid::schema(view, grid::map_id(view, visits::MAP)).unwrap());
    for (name, value) in [("amount", id), ("card", card), ("device", device), ("shop", shop)] {
        row.set_named(name, Scalar::I64(value)).unwrap();
    }
    row.set_named("time", Scalar::Timestamp(clock::elapsed(span_us.0))).unwrap();
    row.set_named("address", Scalar::Str(&visits::address(id))).unwrap();
    row.set_named("is_fraud", Scalar::Bool(dice.percent(15))).unwrap();
    let put =
        Op::Put { value: row.finish().unwrap().into(), mode: PutMode::Always, want_old: false, ttl: None };
    (Key::new(KeyRef::I64(id), Some(card.to_string().as_bytes())).unwrap(), put)
}
