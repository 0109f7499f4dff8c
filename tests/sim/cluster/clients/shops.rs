//! Shops: bursts of purchases, most of them at one hot merchant; history, repeats, labels and dry runs; and
//! writes of the customers and the logins that purchases look up.

use std::sync::Arc;

use embergrid_base::{
    load::assign_ranks,
    row::{Builder, Patcher, Scalar, Schema},
};
use embergrid_core::partition::{Op, Outcome, PutMode};
use embergrid_types::{BatchRank, Error, Key, KeyRef, Timestamp};

use super::{Deed, Desk, Work};
use crate::{
    cluster::clock,
    grid, logins,
    purchases::{self, DIGITS, Purchase},
};

const CUSTOMERS: u64 = 6;
/// The slots of the entities that are in use at a time. Each entity gives way to the next when its digits are
/// used up.
const HOT_MERCHANT: u64 = 0;
const MERCHANTS: (u64, u64) = (1, 6);
const DEVICES: (u64, u64) = (10, 18);
const CARDS: (u64, u64) = (20, 26);
/// The slots that number the purchases, and the writes of customers.
const IDS: u64 = 30;
const AMOUNTS: u64 = 31;
/// A shop labels and repeats its last so many purchases.
const REMEMBERED: usize = 40;
/// The resolution of event times: many concurrent purchases have the same.
const TICK_MS: i64 = 100;

#[derive(Default)]
pub(super) struct Shop {
    /// Oldest first, each with whether it was repeated.
    recent: Vec<(Key, Purchase, bool)>,
    /// The purchase that was labelled last.
    labelled: Option<Key>,
    /// The operations that are left of the present burst.
    left: u64,
    /// The unsent rows of a batch. The last is sent first, so that reads have to wait for their turns.
    batch: Vec<(Key, Purchase, Vec<BatchRank>)>,
    ranks: Vec<BatchRank>,
}

impl Work for Shop {
    fn next(&mut self, desk: &mut Desk<'_>) -> Option<Deed> {
        self.left = self.left.checked_sub(1).unwrap_or_else(|| desk.dice.between(1, 4));
        let view = desk.view;
        let now_us = desk.span_us.0;
        let map = grid::map_id(view, purchases::MAP);
        // Its rows have the first schema, whatever is added.
        let schema = &grid::first_schema(view.maps[&map].map.schema()?);
        let put = |purchase: &Purchase, mode| put(purchase.pack(schema, now_us), mode);
        if self.batch.is_empty() && desk.dice.percent(8) {
            self.batch = batch(desk, schema);
        }
        if let Some((key, purchase, ranks)) = self.batch.pop() {
            self.ranks = ranks;
            return Some(Deed::Write(map, key, put(&purchase, PutMode::Always)));
        }
        let (key, op) = match desk.dice.below(20) {
            0..3 if desk.dice.percent(50) => return Some(write_login(desk)),
            0..3 => return Some(write_customer(desk)),
            3..7 => self.label(desk, schema)?,
            7..9 => self.repeat(desk).map(|(key, purchase)| (key, put(&purchase, PutMode::Always)))?,
            9 => {
                let (key, purchase) = purchase(desk);
                (key, put(&purchase, PutMode::DryRun))
            }
            roll => {
                let (key, live) = purchase(desk);
                let (purchase, mode) =
                    if roll < 12 { (history(desk, live), PutMode::History) } else { (live, PutMode::Always) };
                note_sent(desk, &key, &purchase, None);
                self.recent.drain(..self.recent.len().saturating_sub(REMEMBERED));
                self.recent.push((key.clone(), purchase, false));
                (key, put(&purchase, mode))
            }
        };
        Some(Deed::Write(map, key, op))
    }

    fn written(&mut self, _: &mut Desk<'_>, _: &Key, _: &Op, _: Option<&Result<Outcome, Error>>) {}

    fn take_ranks(&mut self) -> Vec<BatchRank> {
        std::mem::take(&mut self.ranks)
    }

    fn is_patient(&self) -> bool {
        false
    }

    fn is_in_burst(&self) -> bool {
        self.left != 1 || !self.batch.is_empty()
    }
}

impl Shop {
    fn any(&mut self, desk: &mut Desk<'_>) -> Option<&mut (Key, Purchase, bool)> {
        let index = desk.dice.below(self.recent.len().max(1) as u64);
        self.recent.get_mut(index as usize)
    }

    /// Sets a label, perhaps again, or takes it back. A few reversals also try to change the loss that the
    /// label has fixed.
    fn label(&mut self, desk: &mut Desk<'_>, schema: &Arc<Schema>) -> Option<(Key, Op)> {
        let key = match self.labelled.take() {
            Some(previous) if desk.dice.percent(50) => previous,
            _ => self.any(desk)?.0.clone(),
        };
        self.labelled = Some(key.clone());

        let patcher = Patcher::new(schema.clone()).unwrap();
        let column = schema.column("is_fraud")?;
        let mut values = Builder::new(patcher.schema());
        let is_fraud = desk.dice.percent(60);
        let loss = schema.column("loss")?;
        values.set(column, Scalar::Bool(is_fraud)).unwrap();
        values.set(loss, Scalar::I64(is_fraud.into())).unwrap();

        let assigned = if is_fraud || desk.dice.percent(15) { &[column, loss][..] } else { &[column] };
        let (key, patch) = patcher.patch(key, assigned, values.finish().unwrap()).unwrap();
        Some((key, Op::Patch(patch)))
    }

    /// A purchase without its label, perhaps with another amount or customer, which is a conflict. It is
    /// repeated once at most: where its row was lost it is a new event, and a digit holds no more than 3.
    fn repeat(&mut self, desk: &mut Desk<'_>) -> Option<(Key, Purchase)> {
        let (key, first, is_repeated) = self.any(desk)?;
        let amount = first.amount + i64::from(desk.dice.percent(25));
        let customer =
            if desk.dice.percent(30) { Some(desk.dice.below(CUSTOMERS) as i64) } else { first.customer };
        (!std::mem::replace(is_repeated, true))
            .then(|| (key.clone(), Purchase { amount, customer, is_fraud: false, fraud_at: None, ..*first }))
    }
}

/// Three purchases in the order of their times, with their turns.
fn batch(desk: &mut Desk<'_>, schema: &Arc<Schema>) -> Vec<(Key, Purchase, Vec<BatchRank>)> {
    let mut rows: [_; 3] = std::array::from_fn(|_| purchase(desk));
    let id = desk.oracles.key_rotation.key(IDS, 1) as u64;
    let mut time = rows[0].1.time;
    for (key, purchase) in &mut rows {
        time.0 += desk.dice.below(2) as i64;
        purchase.time = time;
        note_sent(desk, key, purchase, Some(id));
    }
    let map = &desk.view.maps[&grid::map_id(desk.view, purchases::MAP)];
    let windows = rows.each_ref().map(|(key, purchase)| map.window_keys(key, &purchase.pack(schema, 0)));
    rows.into_iter()
        .zip(assign_ranks(id, &windows))
        .map(|((key, purchase), ranks)| (key, purchase, ranks))
        .collect()
}

fn note_sent(desk: &mut Desk<'_>, key: &Key, purchase: &Purchase, batch: Option<u64>) {
    let source = desk.oracles.partition_of(key);
    desk.oracles.context.as_mut().unwrap().bursts.note_sent(source, purchase, batch, desk.span_us.0);
}

fn purchase(desk: &mut Desk<'_>) -> (Key, Purchase) {
    let Desk { dice, oracles, span_us, .. } = desk;
    let mut rotation = |slot| oracles.key_rotation.rotation(slot, DIGITS.into());
    let late_ms = if dice.percent(10) { dice.below(2_000) } else { 0 };
    let purchase = Purchase {
        amount: dice.below(800) as i64,
        card: rotation(dice.between(CARDS.0, CARDS.1)).0,
        time: Timestamp((clock::elapsed(span_us.0).0 - late_ms as i64) / TICK_MS * TICK_MS),
        merchant: rotation(if dice.percent(60) {
            HOT_MERCHANT
        } else {
            dice.between(MERCHANTS.0, MERCHANTS.1)
        }),
        device: dice.percent(85).then(|| rotation(dice.between(DEVICES.0, DEVICES.1))),
        customer: dice.percent(85).then(|| dice.below(CUSTOMERS) as i64),
        is_fraud: dice.percent(5),
        fraud_at: None,
    };
    let id = KeyRef::I64(oracles.key_rotation.key(IDS, 1));
    (Key::new(id, Some(purchase.card.to_string().as_bytes())).unwrap(), purchase)
}

/// Moves a purchase some minutes back. Its time and that of its label are whole minutes, so that many events
/// tie.
fn history(desk: &mut Desk<'_>, live: Purchase) -> Purchase {
    let minute = live.time.0 / 60_000 - 2 - desk.dice.below(3) as i64;
    let fraud_at = desk.dice.percent(30).then_some(Timestamp((minute + 1) * 60_000));
    Purchase {
        time: Timestamp(minute * 60_000),
        is_fraud: fraud_at.is_some() && desk.dice.percent(60),
        fraud_at,
        ..live
    }
}

/// Removes a customer, or gives it an amount that no other write has.
fn write_customer(desk: &mut Desk<'_>) -> Deed {
    let map = grid::map_id(desk.view, purchases::CUSTOMERS);
    let key = Key::new(KeyRef::I64(desk.dice.below(CUSTOMERS) as i64), None).unwrap();
    let op = match desk.dice.percent(15) {
        true => Op::Remove { expected: None, want_old: false },
        false => put(grid::value(desk.view, map, desk.oracles.key_rotation.key(AMOUNTS, 1)), PutMode::Always),
    };
    Deed::Write(map, key, op)
}

/// A login of the hot merchant. Some are history, whose times tie with those of the purchases' history.
fn write_login(desk: &mut Desk<'_>) -> Deed {
    let map = grid::map_id(desk.view, logins::MAP);
    let (merchant, digit) = desk.oracles.key_rotation.rotation(HOT_MERCHANT, DIGITS.into());
    let id = KeyRef::I64(desk.oracles.key_rotation.key(IDS, 1));
    let key = Key::new(id, Some(merchant.to_string().as_bytes())).unwrap();

    let now_ms = clock::elapsed(desk.span_us.0).0;
    let (time, mode) = if desk.dice.percent(40) {
        (Timestamp((now_ms / 60_000 - 2 - desk.dice.below(3) as i64) * 60_000), PutMode::History)
    } else {
        (Timestamp(now_ms / TICK_MS * TICK_MS), PutMode::Always)
    };
    let schema = desk.view.maps[&map].map.schema().unwrap();
    Deed::Write(map, key, put(logins::pack(schema, merchant, digit, time), mode))
}

fn put(value: Vec<u8>, mode: PutMode) -> Op {
    Op::Put { value: value.into(), mode, want_old: false, ttl: None }
}
