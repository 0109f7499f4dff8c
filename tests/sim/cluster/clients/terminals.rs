//! Payment terminals: bursts of events of one card, at times that are equal, late, too late or in the future;
//! repeats, amendments that must conflict, and removals; dry runs and reads of features.

use embergrid_core::partition::{Op, Outcome, PutMode, Ttl};
use embergrid_types::{Error, Key, KeyRef, Timestamp};

use super::{Deed, Desk, Work};
use crate::{
    cluster::clock,
    dice::Dice,
    grid,
    payments::{self, LATENESS_MS, Payment},
};

/// Cards in use at a time: a few busy ones, and many that are often idle.
const BUSY_CARDS: u64 = 4;
const QUIET_CARDS: u64 = 60;
/// With no more events than this, windows are exact.
const OPS_A_CARD: u64 = 64;
const KEYS_A_CARD: u64 = 48;
/// Times are multiples of this, so that many fall on the edge of a window or of the lateness.
const STEP_MS: i64 = 50;

#[derive(Default)]
pub(super) struct Terminal {
    /// The card of the present burst, and how many operations are left of it.
    slot: u64,
    left: u64,
    /// The id and the payment of the last operation.
    last: Option<(i64, Payment)>,
}

impl Work for Terminal {
    fn next(&mut self, desk: &mut Desk<'_>) -> Option<Deed> {
        let Desk { dice, view, oracles, span_us } = desk;
        if self.left == 0 {
            let cards = if dice.percent(85) { BUSY_CARDS } else { BUSY_CARDS + QUIET_CARDS };
            self.slot = dice.below(cards);
            self.left = dice.between(2, 5);
        }
        self.left -= 1;
        let card = oracles.key_rotation.key(self.slot, OPS_A_CARD);

        // A repeat states another time, as a retry would that reads its clock again.
        let repeated = self.last.filter(|(_, payment)| payment.card == card && dice.percent(12));
        let id = repeated.map_or_else(|| dice.below(KEYS_A_CARD) as i64, |(id, _)| id);
        let key = Key::new(KeyRef::I64(id), Some(card.to_string().as_bytes())).unwrap();

        // Its clock is set by the partition's.
        let now = oracles.of(oracles.partition_of(&key)).timeline().entries.last()?.time;
        let now = now.known().unwrap_or(clock::elapsed(span_us.0));
        let time = time(dice, now);
        let payment = match repeated {
            Some((_, payment)) => Payment { time, ..payment },
            None => {
                let tip = dice.percent(80).then(|| dice.below(8) as i64);
                Payment { amount: dice.below(1_000) as i64, card, time, tip, answer: None }
            }
        };
        self.last = Some((id, payment));

        let map = grid::map_id(view, payments::MAP);
        // It never hears of the features that are added.
        let schema = &grid::first_schema(view.maps[&map].map.schema()?);
        // After an expiry, most added features of the partition are missing. The other partitions show their
        // values.
        let ttl = (dice.percent(40) && oracles.partition_of(&key).0.is_multiple_of(2))
            .then(|| Ttl { ms: dice.between(1, 500) });
        let put = |mode| Op::Put { value: payment.pack(schema).into(), mode, want_old: false, ttl };
        let op = match dice.below(20) {
            0 | 1 => Op::Remove { expected: None, want_old: false },
            2 => Op::SetTtl { ttl },
            3 => Op::Features { at: dice.percent(50).then_some(Timestamp(payment.time)), entity: None },
            4 => put(PutMode::DryRun),
            5 => put(PutMode::IfPresent),
            6..10 => put(PutMode::IfAbsent),
            _ => put(PutMode::Always),
        };
        Some(Deed::Write(map, key, op))
    }

    fn written(&mut self, _: &mut Desk<'_>, _: &Key, _: &Op, _: Option<&Result<Outcome, Error>>) {}

    fn is_patient(&self) -> bool {
        false
    }

    fn is_in_burst(&self) -> bool {
        self.left != 1
    }
}

fn time(dice: &mut Dice, Timestamp(now): Timestamp) -> i64 {
    let off_ms = match dice.below(100) {
        0..20 => -(dice.below(2 * LATENESS_MS as u64) as i64),
        20..22 => -(dice.below(6_000) as i64),
        22..26 => dice.below(200) as i64,
        26..28 => 86_400_000,
        _ => 0,
    };
    (now + off_ms) / STEP_MS * STEP_MS
}
