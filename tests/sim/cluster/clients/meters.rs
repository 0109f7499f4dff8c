//! Meters: they write the rows that the source writes, so that its records meet key locks and the events of
//! others.

use embergrid_core::partition::{Op, Outcome, PutMode};
use embergrid_types::{Error, Key};

use super::{Deed, Desk, Work};
use crate::{
    cluster::clock,
    grid,
    readings::{self, MAX_SPLITS, Reading},
};

pub(super) struct Meter;

impl Work for Meter {
    fn next(&mut self, desk: &mut Desk<'_>) -> Option<Deed> {
        let split = desk.dice.below(MAX_SPLITS as u64) as usize;
        let reading = Reading::any(desk.dice, split, desk.span_us.0, clock::elapsed(0));
        let map = grid::map_id(desk.view, readings::MAP);
        let value = reading.pack(grid::schema(desk.view, map)?).into();
        Some(Deed::Write(
            map,
            reading.key(),
            Op::Put { value, mode: PutMode::Always, want_old: false, ttl: None },
        ))
    }

    fn written(&mut self, _: &mut Desk<'_>, _: &Key, _: &Op, _: Option<&Result<Outcome, Error>>) {}

    fn is_patient(&self) -> bool {
        false
    }
}
