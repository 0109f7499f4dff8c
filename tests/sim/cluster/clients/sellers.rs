//! Sellers: they write new tickets, and learn of changes of the map's definition only now and then.

use std::sync::Arc;

use embergrid_base::row::{Builder, Scalar, Schema};
use embergrid_core::partition::{Op, Outcome, PutMode};
use embergrid_types::{Error, Key, KeyRef};

use super::{Deed, Desk, Work};
use crate::{cluster::clock, grid, tickets};

#[derive(Default)]
pub(super) struct Seller {
    /// The schema that it packs its rows by.
    schema: Option<Arc<Schema>>,
}

impl Work for Seller {
    fn next(&mut self, desk: &mut Desk<'_>) -> Option<Deed> {
        let map = grid::map_id(desk.view, tickets::MAP);
        if self.schema.is_none() || desk.dice.percent(10) {
            self.schema = desk.view.maps[&map].map.schema().cloned();
        }
        let schema = self.schema.as_ref()?;

        let id = desk.oracles.key_rotation.key(0, 1);
        let slot = 10 + desk.dice.below(8);
        let card = desk.oracles.key_rotation.key(slot, 20);
        let mut row = Builder::new(schema);
        for (index, column) in schema.columns()[..schema.data_columns()].iter().enumerate() {
            let value = match column.name.as_str() {
                "card" => Scalar::I64(card),
                // All tickets have one time, so each counts all that were admitted before it.
                "time" => Scalar::Timestamp(clock::elapsed(0)),
                name => tickets::written(id, name),
            };
            row.set(index, value).unwrap();
        }

        let key = Key::new(KeyRef::I64(id), Some(card.to_string().as_bytes())).unwrap();
        let value = row.finish().unwrap().into();
        Some(Deed::Write(map, key, Op::Put { value, mode: PutMode::Always, want_old: false, ttl: None }))
    }

    fn written(&mut self, _: &mut Desk<'_>, _: &Key, _: &Op, _: Option<&Result<Outcome, Error>>) {}

    fn is_patient(&self) -> bool {
        false
    }
}
