//! The table of orders, and its random transactions.

use std::collections::BTreeMap;

use embergrid_types::{Key, KeyRef, Timestamp};

use crate::{
    dice::Dice,
    orders::{DRAFT, LATENESS_MS},
};

const CARDS: u64 = 24;
const MERCHANTS: i64 = 32;
/// Most updates and deletes are about so many of the latest rows of a merchant.
const RECENT_ROWS: usize = 4;
/// Event times are multiples of this, so that many are equal.
const STEP_MS: i64 = 50;
/// `is_fraud` changes no more often than this, which is well below the limit of the product.
const MAX_FRAUD_CHANGES: usize = 5;

/// A row of the table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Order {
    pub(super) id: i64,
    pub(super) card: i64,
    pub(super) merchant: i64,
    pub(crate) amount: i64,
    pub(crate) time: Timestamp,
    pub(crate) status: &'static str,
    pub(crate) is_fraud: bool,
    /// The stated time of the first report of a fraud, until that is taken back. The grid dates the later
    /// changes itself.
    pub(super) fraud_at: Option<Timestamp>,
    fraud_changes: usize,
    /// The number of updates of `status` and `is_fraud`. It is a label too, and shows if the others ever go
    /// back.
    pub(crate) revision: i64,
}

impl Order {
    /// An order that is timely, late, or too late to get features.
    fn any(dice: &mut Dice, id: i64, merchant: i64, now: Timestamp) -> Self {
        let late_ms = if dice.percent(25) { dice.below(2 * LATENESS_MS as u64) as i64 } else { 0 };
        Order {
            id,
            card: dice.below(CARDS) as i64,
            merchant,
            amount: dice.below(1_000) as i64,
            time: Timestamp((now.0 - late_ms) / STEP_MS * STEP_MS),
            status: if dice.percent(15) { DRAFT } else { "pending" },
            is_fraud: false,
            fraud_at: None,
            fraud_changes: 0,
            revision: 0,
        }
    }

    pub(super) fn key(&self) -> Key {
        Key::new(KeyRef::I64(self.id), Some(self.card.to_string().as_bytes())).unwrap()
    }

    /// Whether it passes the source's `where`.
    pub(super) fn passes(&self) -> bool {
        self.status != DRAFT
    }

    /// The row after an update of a fixed column or of a label.
    fn updated(mut self, dice: &mut Dice, now: Timestamp) -> Self {
        match dice.below(100) {
            0..20 => return Order { amount: dice.below(1_000) as i64, ..self },
            20..60 if self.fraud_changes < MAX_FRAUD_CHANGES && self.time < now => self.flip_fraud(dice, now),
            _ => self.status = dice.one_of(&["captured", "declined", "pending", DRAFT]),
        }
        Order { revision: self.revision + 1, ..self }
    }

    /// Sets `is_fraud` or takes it back. The first report is backdated to any time since the order.
    fn flip_fraud(&mut self, dice: &mut Dice, now: Timestamp) {
        let backdated = Timestamp(now.0 - dice.below((now.0 - self.time.0) as u64) as i64);
        self.fraud_at = (self.fraud_changes == 0).then_some(backdated);
        self.is_fraud = !self.is_fraud;
        self.fraud_changes += 1;
    }
}

/// A change of one row.
#[derive(Clone, Copy, Debug)]
pub(super) enum RowChange {
    Insert(Order),
    Update { old: Order, new: Order },
    Delete(Order),
}

/// The present rows.
#[derive(Default)]
pub(super) struct Table {
    /// The rows of each merchant, oldest first.
    rows: BTreeMap<i64, Vec<Order>>,
    ids: i64,
}

impl Table {
    pub(super) fn rows(&self) -> impl Iterator<Item = &Order> {
        self.rows.values().flatten()
    }

    /// Changes one row each of this share of the merchants. So no transaction has two events of one merchant.
    pub(super) fn commit(
        &mut self,
        dice: &mut Dice,
        merchant_percent: u64,
        now: Timestamp,
    ) -> Vec<RowChange> {
        let mut changes = Vec::new();
        for merchant in 0..MERCHANTS {
            if dice.percent(merchant_percent) {
                changes.extend(self.change_row(dice, merchant, now));
            }
        }
        changes
    }

    /// Inserts or chooses a row of a merchant, may update it several times, and may then delete it, replace
    /// it or change its key.
    fn change_row(&mut self, dice: &mut Dice, merchant: i64, now: Timestamp) -> Vec<RowChange> {
        let [first_id, second_id] = [(); 2].map(|()| self.unused_id(dice));
        let rows = self.rows.entry(merchant).or_default();
        let mut changes = Vec::new();

        let index = if rows.is_empty() || dice.percent(45) {
            let order = Order::any(dice, first_id, merchant, now);
            rows.push(order);
            changes.push(RowChange::Insert(order));
            rows.len() - 1
        } else {
            // An old row may have expired in the map.
            let choices = if dice.percent(15) { rows.len() } else { rows.len().min(RECENT_ROWS) };
            rows.len() - 1 - dice.below(choices as u64) as usize
        };

        while dice.percent(if changes.is_empty() { 90 } else { 25 }) {
            let old = rows[index];
            rows[index] = old.updated(dice, now);
            changes.push(RowChange::Update { old, new: rows[index] });
        }

        let old = rows[index];
        match dice.below(100) {
            0..5 => changes.push(RowChange::Delete(rows.remove(index))),
            5..10 => {
                rows[index].amount = dice.below(1_000) as i64;
                changes.extend([RowChange::Delete(old), RowChange::Insert(rows[index])]);
            }
            10..14 => {
                rows[index].id = second_id;
                changes.push(RowChange::Update { old, new: rows[index] });
            }
            _ => {}
        }
        changes
    }

    /// Ids are not in the order of their inserts, which a backfill must therefore not take from the keys.
    fn unused_id(&mut self, dice: &mut Dice) -> i64 {
        self.ids += 1;
        dice.below(100) as i64 * 1_000_000 + self.ids
    }
}
