//! Reviewers: they write the visits of an archived map, and label, repeat and remove them, often after their
//! rows have left memory.

use embergrid_base::row::{Builder, Patcher, Scalar};
use embergrid_core::partition::{Op, Outcome, PutMode, Ttl};
use embergrid_types::{Error, Key, KeyRef, Timestamp};

use super::{Deed, Desk, Work};
use crate::{cluster::clock, grid, visits};

/// The slots that number the visits and the labels.
const IDS: u64 = 0;
const REVIEWS: u64 = 1;
const DAY_MS: i64 = 86_400_000;

#[derive(Default)]
pub(super) struct Reviewer {
    /// The puts of its visits, oldest first.
    visits: Vec<(Key, Op)>,
    /// The index of the visit that it has dealt with last.
    last: usize,
    deeds: u64,
}

impl Work for Reviewer {
    fn next(&mut self, desk: &mut Desk<'_>) -> Option<Deed> {
        self.deeds += 1;
        let (key, op) = match desk.dice.below(100) {
            0..30 => label(self.any(desk)?.0, desk),
            30..42 => self.any(desk)?,
            42..46 => (self.any(desk)?.0, Op::Remove { expected: None, want_old: false }),
            // This label comes before its event, which a repeat may bring later.
            46..49 => label(self.add(desk).0, desk),
            _ => self.add(desk),
        };
        Some(Deed::Write(grid::map_id(desk.view, visits::MAP), key, op))
    }

    fn written(&mut self, _: &mut Desk<'_>, _: &Key, _: &Op, _: Option<&Result<Outcome, Error>>) {}

    fn is_in_burst(&self) -> bool {
        self.deeds.is_multiple_of(2)
    }

    fn is_patient(&self) -> bool {
        false
    }
}

impl Reviewer {
    fn add(&mut self, desk: &mut Desk<'_>) -> (Key, Op) {
        self.visits.push(visit(desk));
        self.visits[self.visits.len() - 1].clone()
    }

    /// The same visit as last time, a recent one, or an old one.
    fn any(&mut self, desk: &mut Desk<'_>) -> Option<(Key, Op)> {
        let newest = self.visits.len().checked_sub(1)?;
        if desk.dice.percent(60) {
            let most_back = desk.dice.one_of(&[5, 40, 150]);
            self.last = newest.saturating_sub(desk.dice.below(most_back) as usize);
        }
        Some(self.visits[self.last].clone())
    }
}

fn visit(desk: &mut Desk<'_>) -> (Key, Op) {
    let Desk { dice, oracles, span_us, view } = desk;
    let id = oracles.key_rotation.key(IDS, 1);

    // The visits of yesterday have entities of their own, and leave memory as soon as they are archived.
    let is_of_yesterday = dice.percent(20);
    let [card, device, shop] = [10, 20, 30].map(|slots| {
        let slot = if is_of_yesterday { 3 } else { dice.below(3) };
        oracles.key_rotation.key(slots + slot, 20)
    });
    let time = Timestamp(clock::elapsed(span_us.0).0 - if is_of_yesterday { DAY_MS } else { 0 });

    let schema = grid::schema(view, grid::map_id(view, visits::MAP)).unwrap();
    let mut row = Builder::new(schema);
    for (name, value) in [("amount", id), ("card", card), ("device", device), ("shop", shop), ("tip", id)] {
        if schema.column(name).is_some() {
            row.set_named(name, Scalar::I64(value)).unwrap();
        }
    }
    row.set_named("time", Scalar::Timestamp(time)).unwrap();
    row.set_named("address", Scalar::Str(&visits::address(id))).unwrap();
    if dice.percent(10) {
        row.set_named("is_fraud", Scalar::Bool(true)).unwrap();
    }

    let ttl = Some(Ttl { ms: dice.one_of(&[1, 300, 1_000]) });
    let put = Op::Put { value: row.finish().unwrap().into(), mode: PutMode::Always, want_old: false, ttl };
    (Key::new(KeyRef::I64(id), Some(card.to_string().as_bytes())).unwrap(), put)
}

/// Sets `is_fraud` or takes it back. `review` gets a number that no other label has.
fn label(key: Key, desk: &mut Desk<'_>) -> (Key, Op) {
    let schema = grid::schema(desk.view, grid::map_id(desk.view, visits::MAP)).unwrap();
    let patcher = Patcher::new(schema.clone()).unwrap();
    let [is_fraud, review] = ["is_fraud", "review"].map(|name| schema.column(name).unwrap());

    let mut values = Builder::new(patcher.schema());
    values.set(is_fraud, Scalar::Bool(desk.dice.percent(60))).unwrap();
    values.set(review, Scalar::I64(desk.oracles.key_rotation.key(REVIEWS, 1))).unwrap();
    let (key, patch) = patcher.patch(key, &[is_fraud, review], values.finish().unwrap()).unwrap();
    (key, Op::Patch(patch))
}
